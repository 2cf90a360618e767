//! OTLP over HTTP: `POST /v1/traces` with protobuf or JSON; and health checks.

use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body::Body;
use prost::Message;
use quorate_process::pages::ForeignPage;

use crate::body::Reply;
use crate::compression::{Encoding, SUPPORTED};
use crate::problem::Problem;
use crate::request::{Accepted, Shared};
use crate::signal::Signal;
use crate::{Sink, Transport, health};

const TRACES: &str = "/v1/traces";

/// How a message is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

impl Format {
    pub(crate) fn of(headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(CONTENT_TYPE)?.to_str().ok()?;
        let media_type = value.split(';').next().unwrap_or_default().trim();
        let is = |name: &str| media_type.eq_ignore_ascii_case(name);
        if is("application/x-protobuf") || is("application/protobuf") {
            Some(Format::Protobuf)
        } else if is("application/json") {
            Some(Format::Json)
        } else {
            None
        }
    }

    pub(crate) const fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Format::Protobuf => "application/x-protobuf",
            Format::Json => "application/json",
        })
    }

    const fn transport(self) -> Transport {
        match self {
            Format::Protobuf => Transport::HttpProtobuf,
            Format::Json => Transport::HttpJson,
        }
    }
}

/// `ExportTraceServiceResponse`. In protobuf the responses for the other signals have the same form.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// `ExportTracePartialSuccess`.
#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

impl ExportResponse {
    /// Nothing at all if the spans were taken as they are. The specification has partial successes that reject no
    /// span for warnings.
    pub(crate) fn new(accepted: &Accepted) -> Self {
        let error_message = accepted.remarks();
        let partial_success = (!error_message.is_empty()).then(|| PartialSuccess {
            rejected_spans: accepted.rejected_spans().into(),
            error_message,
        });
        ExportResponse { partial_success }
    }

    pub(crate) fn rejecting(items: u64, error_message: String) -> Self {
        let partial_success = Some(PartialSuccess {
            rejected_spans: items.cast_signed(),
            error_message,
        });
        ExportResponse { partial_success }
    }

    /// `rejected` is the name of the count in JSON.
    pub(crate) fn encoded(&self, format: Format, rejected: &str) -> Bytes {
        let value = match (format, &self.partial_success) {
            (Format::Protobuf, _) => return self.encode_to_vec().into(),
            (Format::Json, None) => serde_json::json!({}),
            (Format::Json, Some(partial)) => serde_json::json!({ "partialSuccess": {
                rejected: partial.rejected_spans.to_string(),
                "errorMessage": partial.error_message,
            }}),
        };
        value.to_string().into()
    }
}

/// Answers a request.
pub(crate) async fn respond<S, B>(shared: &Shared<S>, request: Request<B>) -> Response<Reply>
where
    S: Sink,
    B: Body<Data = Bytes> + Unpin,
{
    let (head, body) = request.into_parts();
    let cors = shared.options.cors.as_ref();
    if let Some(preflight) = cors.and_then(|cors| cors.preflight(&head)) {
        return preflight;
    }
    let mut response = answer(shared, &head, body).await;
    if let Some(cors) = cors {
        cors.allow(&head.headers, response.headers_mut());
    }
    response
}

/// Answers a request that a page from another site may have sent.
pub(crate) fn refuse_page<S: Sink>(
    shared: &Shared<S>,
    path: &str,
    page: ForeignPage,
) -> Response<Reply> {
    let problem = Problem::Page(page);
    if trimmed(path) == TRACES {
        shared.note_refusal(None, &problem);
    }
    failure(&problem, Format::Json)
}

/// The path without further slashes before and after it, which come from an endpoint that is configured with one at its
/// end.
fn trimmed(path: &str) -> &str {
    let path = path.trim_end_matches('/');
    let slashes = path.len() - path.trim_start_matches('/').len();
    &path[slashes.saturating_sub(1)..]
}

async fn answer<S, B>(shared: &Shared<S>, head: &http::request::Parts, body: B) -> Response<Reply>
where
    S: Sink,
    B: Body<Data = Bytes> + Unpin,
{
    let path = trimmed(head.uri.path());
    if matches!(head.method, Method::GET | Method::HEAD) && health::is_checked(path) {
        return health::http_response(path, shared.sink.readiness());
    }
    let format = Format::of(&head.headers);
    // Whoever did not say what it speaks can read JSON.
    let answered_in = format.unwrap_or(Format::Json);
    let stats = &shared.options.stats;
    let signal = Signal::of_http(path);
    let is_known_path = path == TRACES || signal.is_some();
    let authorized = shared.authorize(head);
    let checked = authorized.and_then(|()| check(head, is_known_path, format));
    let checked = checked.and_then(|checked| match signal {
        None => shared.check_tenant(&head.headers).map(|()| checked),
        Some(_) => Ok(checked),
    });
    let (format, encoding) = match checked {
        Ok(checked) => checked,
        Err(problem) => {
            stats.count(answered_in.transport(), problem.outcome());
            if is_known_path && head.method == Method::POST {
                shared.note_refusal(signal, &problem);
            }
            return failure(&problem, answered_in);
        }
    };
    let from = format.transport();
    let answer = match signal {
        Some(signal) => {
            shared
                .relay(signal, &head.headers, body, encoding, from)
                .await
        }
        None => {
            let taken = shared.take(body, encoding, from).await;
            taken.map(|accepted| ExportResponse::new(&accepted).encoded(format, "rejectedSpans"))
        }
    };
    match answer {
        Ok(message) => success(message, format),
        Err(problem) => failure(&problem, format),
    }
}

fn check(
    head: &http::request::Parts,
    is_known_path: bool,
    format: Option<Format>,
) -> Result<(Format, Encoding), Problem> {
    if !is_known_path {
        return Err(Problem::Path("not found; traces go to /v1/traces"));
    }
    if head.method != Method::POST {
        return Err(Problem::Method("traces are sent with POST"));
    }
    let format = format.ok_or(Problem::ContentType(
        "the content type must be application/x-protobuf or application/json",
    ))?;
    let encoding = Encoding::parse(head.headers.get(CONTENT_ENCODING))?;
    Ok((format, encoding))
}

fn success(body: Bytes, format: Format) -> Response<Reply> {
    let mut response = Response::new(Reply::new(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, format.content_type());
    response
}

fn failure(problem: &Problem, format: Format) -> Response<Reply> {
    let body = match format {
        Format::Protobuf => problem.protobuf(),
        Format::Json => problem.json(),
    };
    let mut response = Response::new(Reply::new(body));
    *response.status_mut() = problem.http_status();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, format.content_type());
    match problem {
        Problem::Encoding(_) => {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(SUPPORTED));
        }
        // Not `Basic`: a browser would ask the visitor of an instrumented page for a password.
        Problem::Denied(_) => {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        Problem::Method(_) => {
            headers.insert(ALLOW, HeaderValue::from_static("POST"));
        }
        _ => {}
    }
    if let Some(delay) = problem.retry_after() {
        // Whole seconds only, and zero would be no pause at all.
        let seconds = delay.as_millis().div_ceil(1000).max(1) as u64;
        headers.insert(RETRY_AFTER, seconds.into());
    }
    response
}
