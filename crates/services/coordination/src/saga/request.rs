//! A step as an HTTP request, and the meaning of the response.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, Uri, header};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use quorate::spans::{self, Fallible, TIMED_OUT, TraceContext};
use quorate_http_client::{Answer, HttpError};
use quorate_process::secrets::{public_url, quotable_secrets};
use quorate_process::spans::server_address;
use serde_json::{Value, json};
use tracing::Span;

use super::retries::Reply;
use super::steps::Accepted;
use super::{Next, StepResult};

/// The header of draft-ietf-httpapi-idempotency-key-header.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The characters that are percent-encoded in that header's quoted string, besides those that are not ASCII.
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'\\').add(b'%');

/// The part of an error response that is kept for the operator.
const REASON_CHARS_MAX: usize = 200;

/// The part of a response that is read. It is longer, so that a secret is removed before the reason is cut.
pub(super) const BODY_BYTES_MAX: usize = 4096;

/// Builds the request. Credentials in the URL are sent by Basic authentication (RFC 7617).
pub fn build(
    url: &str,
    key: &str,
    next: Next,
    input: &Value,
) -> Result<Request<Bytes>, http::Error> {
    let action = match next {
        Next::Do(_) => "do",
        Next::Undo(_) => "undo",
    };
    let mut request = Request::post(url);
    if let Some(credentials) = credentials(url) {
        let mut value = HeaderValue::try_from(format!("Basic {}", basic(&credentials)))?;
        value.set_sensitive(true);
        request = Request::post(url.replacen(&format!("{credentials}@"), "", 1))
            .header(header::AUTHORIZATION, value);
    }
    let context = TraceContext::of(&spans::caller());
    for (name, value) in context.iter().flat_map(TraceContext::headers) {
        request = request.header(name, value);
    }
    let encoded_key = utf8_percent_encode(key, ENCODED);
    let body = json!({ "key": key, "action": action, "input": input });
    request
        .header(header::CONTENT_TYPE, "application/json")
        .header(IDEMPOTENCY_KEY, format!("\"{encoded_key}/{action}\""))
        .body(body.to_string().into())
}

/// Names the participant in the span of an attempt. `uri` is that of the request that was built for `url`.
pub(super) fn record_target(span: &Span, url: &str, uri: &Uri) {
    span.record("http.request.method", "POST");
    // The start of a secret that has a `/` without percent-encoding is parsed as the host.
    let after_scheme = url.split_once("://").map_or(url, |(_, rest)| rest);
    let after_host = after_scheme
        .split_once(['/', '?', '#'])
        .unwrap_or_default()
        .1;
    let Some(host) = uri.host().filter(|_| !after_host.contains('@')) else {
        return;
    };
    let default_port = if uri.scheme_str() == Some("https") {
        443
    } else {
        80
    };
    span.record("server.address", server_address(host));
    span.record(
        "server.port",
        i64::from(uri.port_u16().unwrap_or(default_port)),
    );
}

/// Ends the span of an attempt. The type of an error response is its status code, as the conventions for HTTP say.
pub(super) fn record_response(mut span: Fallible, response: &Result<Answer, HttpError>) {
    span.failure = match response {
        Ok(Answer { status, .. }) => {
            span.record("http.response.status_code", i64::from(status.as_u16()));
            if !status.is_success() {
                spans::fail(&span, status.as_str());
            }
            None
        }
        Err(HttpError::Unreachable(_)) => Some("unreachable"),
        Err(HttpError::Slow(_)) => Some(TIMED_OUT),
        Err(_) => Some("unanswered"),
    };
}

/// The `user:password` of a URL, as it is written there.
fn credentials(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    Some(uri.authority()?.as_str().rsplit_once('@')?.0.to_owned())
}

fn basic(credentials: &str) -> String {
    let mut bytes: Vec<u8> = percent_decode_str(credentials).collect();
    if !credentials.contains(':') {
        bytes.push(b':');
    }
    STANDARD.encode(bytes)
}

/// The start of a response's body, without the secrets of the request: error pages often quote them.
pub fn reason(url: &str, body: &[u8]) -> String {
    let mut secrets = Vec::new();
    if let Some(credentials) = credentials(url) {
        // A user without a password is an API key.
        let password = credentials.split(':').rfind(|part| !part.is_empty());
        let password = password.unwrap_or_default();
        let decoded = percent_decode_str(password).decode_utf8_lossy();
        secrets.extend([basic(&credentials), password.to_owned(), decoded.into()]);
    }
    secrets.extend(quotable_secrets(url).map(str::to_owned));
    let mut text = String::from_utf8_lossy(body).into_owned();
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        text = text.replace(secret, "***");
    }
    let text: String = text.chars().take(REASON_CHARS_MAX).collect();
    text.replace(char::is_control, " ")
}

pub(super) fn interpret(
    url: &str,
    response: Result<Answer, HttpError>,
    accepted: Accepted,
) -> Reply {
    let shown = public_url(url);
    let answer = match response {
        Ok(answer) => answer,
        Err(error @ HttpError::Unreachable(_)) => {
            return Reply::Plain(StepResult::Later(format!("{shown}: {error}")));
        }
        Err(error) => return Reply::Unanswered(format!("{shown}: {error}")),
    };
    let why = format!("{shown}: {} {}", answer.status, reason(url, &answer.body));
    let (why, after) = (why.trim_end().to_owned(), answer.retry_after);
    // A gateway reports with these that it has no answer from the participant.
    let is_unanswered = matches!(
        answer.status,
        StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT
    );
    match answer.status {
        StatusCode::ACCEPTED if accepted == Accepted::AskAgain => Reply::Postponed {
            why,
            after,
            is_running: true,
        },
        status if status.is_success() => Reply::Plain(StepResult::Done),
        StatusCode::UNPROCESSABLE_ENTITY => Reply::Plain(StepResult::Refused(why)),
        status if after.is_some() => Reply::Postponed {
            why,
            after,
            is_running: is_unanswered || status == StatusCode::CONFLICT,
        },
        StatusCode::CONFLICT => Reply::Conflict(why),
        _ if is_unanswered => Reply::Unanswered(why),
        _ => Reply::Plain(StepResult::Later(why)),
    }
}
