//! The rule of each method and route, and the layer that enforces them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode, request};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes, BytesMut};
use http_body::Body as _;
use quorate_process::spans::{self, KnownMethod};
use tonic::Status;

use crate::revocation::{self, Revocable};
use crate::{Access, Caller, Denied, Right, inventory};

/// gRPC's header of a message: whether it is compressed, and its length.
const HEADER_BYTES: usize = 5;

/// The longest message that a rule inspects. This is gRPC's default limit, and that of the built-in services.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Makes a browser ask for a name and a password. The name is ignored, and the password is the token.
const CHALLENGE: HeaderValue =
    HeaderValue::from_static("Basic realm=\"Quorate: the password is your token\"");

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Inspect = dyn Fn(Caller, Bytes) -> BoxFuture<Result<Vec<Right>, Status>> + Send + Sync;

/// What a method or a route needs from its caller.
#[derive(Clone)]
pub struct Rule(Kind);

#[derive(Clone)]
enum Kind {
    Open,
    Needs(Right),
    /// Returns the rights that the request's one message needs.
    ByMessage(Arc<Inspect>),
}

impl From<Right> for Rule {
    fn from(right: Right) -> Self {
        Rule(Kind::Needs(right))
    }
}

impl Rule {
    /// Anyone may call, without an identity.
    pub const OPEN: Rule = Rule(Kind::Open);

    /// For a gRPC method whose request is one uncompressed message of at most 4 MiB: `needs` returns the rights that
    /// the message needs.
    pub fn by_message<M: prost::Message + Default + 'static>(needs: fn(M) -> Vec<Right>) -> Self {
        Rule::by_check(move |_, message| std::future::ready(Ok(needs(message))))
    }

    /// Like [`Rule::by_message`], for a decision that depends on the caller or has to wait. An error refuses the call.
    pub fn by_check<M, F>(check: impl Fn(Caller, M) -> F + Send + Sync + 'static) -> Self
    where
        M: prost::Message + Default,
        F: Future<Output = Result<Vec<Right>, Status>> + Send + 'static,
    {
        Rule(Kind::ByMessage(Arc::new(move |caller, encoded| {
            let checked = M::decode(encoded).map(|message| check(caller, message));
            let checked = checked.map_err(|error| Status::invalid_argument(error.to_string()));
            Box::pin(async move { checked?.await })
        })))
    }
}

/// The rules of a set of routes. A request without a rule is refused, even that of an administrator.
#[derive(Clone, Default)]
#[must_use]
pub struct Policy {
    rules: Vec<(String, Rule)>,
    otherwise: Option<Rule>,
}

impl Policy {
    /// Adds a rule for the paths that match `pattern`; the first rule that matches applies. A pattern is written as
    /// axum's routes are, such as `/items/{id}` or `/files/{*rest}`. The path of a gRPC method is
    /// `/package.Service/Method`.
    pub fn route(mut self, pattern: impl Into<String>, rule: impl Into<Rule>) -> Self {
        self.rules.push((pattern.into(), rule.into()));
        self
    }

    /// Sets the rule of all paths that have no other one.
    pub fn otherwise(mut self, rule: impl Into<Rule>) -> Self {
        self.otherwise = Some(rule.into());
        self
    }

    fn rule(&self, path: &str) -> Option<&Rule> {
        let found = self
            .rules
            .iter()
            .find(|(pattern, _)| matches(pattern, path));
        found.map(|(_, rule)| rule).or(self.otherwise.as_ref())
    }

    /// Logs the rule of each of `routes` and of each gRPC method in `descriptors` (encoded `FileDescriptorSet`s) at
    /// level `DEBUG`, and warns of those that have none.
    pub fn audit(&self, routes: &Router, descriptors: &[&[u8]]) {
        for path in inventory::paths(routes, descriptors) {
            match self.rule(&path).map(|rule| &rule.0) {
                Some(Kind::Open) => tracing::debug!("access rule: {path} is open"),
                Some(Kind::Needs(right)) => tracing::debug!("access rule: {path} needs {right}"),
                Some(Kind::ByMessage(_)) => {
                    tracing::debug!("access rule: {path} needs rights that depend on the request");
                }
                None => tracing::warn!("access rule: {path} has none, so all calls are refused"),
            }
        }
    }

    /// Checks every request to `routes`, and ends responses in progress when the caller loses a right that they needed.
    pub fn enforce(self, access: &Access, routes: Router) -> Router {
        let shared = Arc::new((self, access.clone()));
        routes.layer(from_fn(move |request: Request, next: Next| {
            let shared = shared.clone();
            async move {
                let (policy, access) = &*shared;
                let is_known = spans::is_enabled() && policy.names(request.uri().path());
                let mut response = policy.serve(access, request, next).await;
                if is_known {
                    response.extensions_mut().insert(KnownMethod);
                }
                response
            }
        }))
    }

    /// Whether a rule is for exactly this path.
    fn names(&self, path: &str) -> bool {
        !path.contains('{') && self.rules.iter().any(|(pattern, _)| pattern == path)
    }

    async fn serve(&self, access: &Access, request: Request, next: Next) -> Response {
        let (mut head, body) = request.into_parts();
        let rule = self.rule(head.uri.path()).map(|rule| &rule.0);
        if let Some(Kind::Open) = rule {
            return next.run(Request::from_parts(head, body)).await;
        }
        let (caller, is_grpc) = (Caller::of(access, &head), is_grpc(&head));
        let (rights, body) = match rule {
            Some(Kind::Needs(right)) => (vec![right.clone()], body),
            Some(Kind::ByMessage(inspect)) => match inspected(&caller, &**inspect, body).await {
                Ok(inspected) => inspected,
                Err(status) => return status.into_http(),
            },
            _ => {
                let missing = format!(
                    "a rule for {:.200}: the service declares none",
                    head.uri.path()
                );
                return refusal(caller.refuse("rule", missing), is_grpc);
            }
        };
        if let Err(denied) = rights.iter().try_for_each(|right| caller.require(right)) {
            return refusal(denied, is_grpc);
        }
        head.extensions.insert(caller.clone());
        let mut revoked = Box::pin(revocation::revoked(caller, rights));
        tokio::select! {
            biased;
            response = next.run(Request::from_parts(head, body)) => {
                response.map(|body| Body::new(Revocable::new(body, revoked, is_grpc)))
            }
            denied = &mut revoked => interruption(&denied, is_grpc),
        }
    }
}

/// Whether `path` matches `pattern`, segment by segment.
fn matches(pattern: &str, path: &str) -> bool {
    if !pattern.contains('{') {
        return pattern == path;
    }
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        match segments.next() {
            Some(_) if expected.starts_with("{*") => return true,
            Some(segment) if segment == expected => {}
            Some(segment) if expected.starts_with('{') && !segment.is_empty() => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}

fn is_grpc(head: &request::Parts) -> bool {
    let content_type = head.headers.get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Reads the request's message. Returns the rights that it needs, and a body that contains only this message, so that
/// the service cannot receive anything that was not inspected.
async fn inspected(
    caller: &Caller,
    inspect: &Inspect,
    body: Body,
) -> Result<(Vec<Right>, Body), Status> {
    // An unknown client must not make the server buffer anything.
    caller.require(&Right::Listed)?;
    let framed = first_message(body).await?;
    let rights = inspect(caller.clone(), framed.slice(HEADER_BYTES..)).await?;
    Ok((rights, Body::from(framed)))
}

/// The first gRPC message of a body, with its header.
async fn first_message(mut body: Body) -> Result<Bytes, Status> {
    let mut received = BytesMut::new();
    loop {
        if let Some(mut header) = received.get(..HEADER_BYTES) {
            let (is_compressed, length) = (header.get_u8() != 0, header.get_u32() as usize);
            if is_compressed {
                return Err(Status::unimplemented(
                    "compressed requests are not supported",
                ));
            }
            if length > MESSAGE_BYTES_MAX {
                return Err(Status::out_of_range(format!(
                    "the message has {length} bytes, and the limit is {MESSAGE_BYTES_MAX}"
                )));
            }
            if received.len() >= HEADER_BYTES + length {
                return Ok(received.split_to(HEADER_BYTES + length).freeze());
            }
        }
        let Some(Ok(frame)) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await else {
            return Err(Status::internal("the request ended before its message"));
        };
        received.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
}

fn refusal(denied: Denied, is_grpc: bool) -> Response {
    if is_grpc {
        return Status::from(denied).into_http();
    }
    let mut response = json_error(denied.http_status(), &denied.to_string());
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, CHALLENGE);
    }
    response
}

/// The answer to a request that was running when its right was revoked. A refusal would claim that it had no effect,
/// and status 503 would invite a retry.
fn interruption(denied: &Denied, is_grpc: bool) -> Response {
    let message = format!("the request was interrupted, and may have had an effect: {denied}");
    match is_grpc {
        true => Status::aborted(message).into_http(),
        false => json_error(StatusCode::GATEWAY_TIMEOUT, &message),
    }
}

/// An error in the form of the collector's own API, which its web page and the commands display.
fn json_error(status: StatusCode, message: &str) -> Response {
    let body = serde_json::json!({ "error": { "message": message } });
    (status, axum::Json(body)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tonic::Code;

    #[test]
    fn a_wildcard_names_no_method() {
        let policy = Policy::default().route("/a.B/{*method}", Rule::OPEN);
        let policy = policy.route("/c.D/Get", Rule::OPEN).otherwise(Rule::OPEN);
        let paths = ["/c.D/Get", "/c.D/Put", "/a.B/Get", "/a.B/{*method}"];
        assert_eq!(
            paths.map(|it| policy.names(it)),
            [true, false, false, false]
        );
    }
    use tonic::codegen::Service;

    #[test]
    fn patterns_match_whole_segments() {
        for (pattern, path, expected) in [
            ("/a", "/a", true),
            ("/a", "/a/", false),
            ("/{x}", "/a", true),
            ("/{x}", "/", false),
            ("/{x}", "/a/b", false),
            ("/a/{*x}", "/a/b/c", true),
            ("/a/{*x}", "/ab/c", false),
        ] {
            assert_eq!(matches(pattern, path), expected, "{pattern} {path}");
        }
    }

    #[tokio::test]
    async fn a_route_without_a_rule_is_refused_even_to_an_administrator() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[anonymous]\nroles = ['admin']").unwrap();
        let routes = Router::new().route("/{name}", get(async || "hello"));
        let policy = Policy::default().route("/ruled", Right::service("mine"));
        let mut routes = policy.enforce(&Access::open(file.path()).unwrap(), routes);
        for (path, expected) in [("/ruled", 200), ("/forgotten", 401)] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            assert_eq!(routes.call(request).await.unwrap().status(), expected);
        }
    }

    /// The answer to a request whose handler is still running when its caller loses all rights.
    async fn interrupted(content_type: &str) -> Response {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[anonymous]\nroles = ['admin']").unwrap();
        let access = Access::open(file.path()).unwrap();
        let (path, rules) = (file.path().to_owned(), access.clone());
        let revoke_and_wait = async move || {
            std::fs::write(path, "[anonymous]\nroles = []").unwrap();
            rules.reload();
            std::future::pending::<()>().await;
        };
        let routes = Router::new().route("/write", get(revoke_and_wait));
        let policy = Policy::default().route("/write", Right::service("mine"));
        let request = Request::get("/write").header(CONTENT_TYPE, content_type);
        let request = request.body(Body::empty()).unwrap();
        policy.enforce(&access, routes).call(request).await.unwrap()
    }

    #[tokio::test]
    async fn an_interrupted_request_has_an_unknown_outcome() {
        assert_eq!(interrupted("application/json").await.status(), 504);
        let response = interrupted("application/grpc").await;
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(status.code(), Code::Aborted);
    }

    #[tokio::test]
    async fn only_one_complete_message_of_limited_size_is_passed_on() {
        let first = async |bytes: &'static [u8]| {
            let message = first_message(Body::from(bytes)).await;
            message.map_err(|status| status.code())
        };
        let two = b"\0\0\0\0\x01a\0\0\0\0\x01b";
        assert_eq!(first(two).await.unwrap(), two[..6]);
        assert_eq!(first(b"\0\0\0\0\x02a").await, Err(Code::Internal));
        assert_eq!(first(b"\0\0\x40\0\x01").await, Err(Code::OutOfRange));
        assert_eq!(first(b"\x01\0\0\0\0").await, Err(Code::Unimplemented));
    }
}
