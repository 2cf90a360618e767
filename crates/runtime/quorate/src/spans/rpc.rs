//! A server's span for a gRPC call, by OpenTelemetry's stable conventions for RPC (version 1.45).

use super::{CANCELLED, TraceContext, begin, fail, is_enabled, root_span};
use quorate_process::spans::{KnownMethod, grpc_status_name, name_call};
use std::convert::Infallible;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response, header};
use tonic::codegen::{BoxFuture, Bytes, Context, Poll, Service, StdError};
use tonic::service::Routes;
use tonic::{Code, Status};
use tracing::field::Empty;
use tracing::{Instrument, Span};

/// Any client can call a method that does not exist. One with a longer path gets no span.
const PATH_BYTES_MAX: usize = 200;

/// The span of a call of a method that the server has. `path` has the form `/package.Service/Method`.
pub fn begin_call(path: &str, parent: Option<&TraceContext>) -> Span {
    let span = begin_unchecked(path, parent);
    if !span.is_disabled() {
        record_method(&span, path);
    }
    span
}

/// [`begin_call`] for a request with these headers.
pub fn begin_request(path: &str, headers: &HeaderMap) -> Span {
    match is_enabled() {
        true => begin_call(path, parent_in(headers).as_ref()),
        false => Span::none(),
    }
}

/// The span of a call, without its method. The attributes `rpc.system`, `rpc.service` and `rpc.grpc.status_code` are
/// deprecated, and are kept for users' queries.
fn begin_unchecked(path: &str, parent: Option<&TraceContext>) -> Span {
    begin(parent, &|| {
        root_span!(
            "call",
            otel.name = path.trim_start_matches('/'),
            otel.kind = "server",
            rpc.system.name = "grpc",
            rpc.method = Empty,
            rpc.method_original = Empty,
            rpc.status_code = Empty,
            rpc.system = "grpc",
            rpc.service = Empty,
            rpc.grpc.status_code = Empty
        )
    })
}

fn parent_in(headers: &HeaderMap) -> Option<TraceContext> {
    let values = |name| Vec::from_iter(headers.get_all(name).iter().map(|it| it.as_bytes()));
    // The standard joins several `tracestate` headers, and several `traceparent` headers are malformed.
    match values("traceparent")[..] {
        [traceparent] => TraceContext::new(traceparent, &values("tracestate").join(&b',')),
        _ => None,
    }
}

fn record_method(span: &Span, path: &str) {
    let method = path.trim_start_matches('/');
    span.record("rpc.method", method);
    span.record("rpc.service", method.split_once('/').unwrap_or_default().0);
}

/// Records the status of a call in its span. A call that is dropped without one has timed out, or its client has left.
pub struct CallStatus(Option<Box<OpenCall>>);

struct OpenCall {
    span: Span,
    /// The path, if only the answer shows whether the server has this method.
    unchecked: Option<String>,
}

impl CallStatus {
    /// The status of the call that runs in `span`.
    pub fn of(span: &Span) -> Self {
        Self::new(span, None)
    }

    fn new(span: &Span, unchecked: Option<&str>) -> Self {
        CallStatus((!span.is_disabled()).then(|| {
            let (span, unchecked) = (span.clone(), unchecked.map(str::to_owned));
            Box::new(OpenCall { span, unchecked })
        }))
    }

    /// Records the answer whose head is `response`.
    fn end_with<B>(mut self, response: &Response<B>) {
        if let Some(call) = &mut self.0
            && response.extensions().get::<KnownMethod>().is_some()
            && let Some(path) = call.unchecked.take()
        {
            record_method(&call.span, &path);
        }
        let code = response.headers().get(Status::GRPC_STATUS);
        self.end(code.map_or(Code::Ok, |it| Code::from_bytes(it.as_bytes())));
    }

    /// Records that the call was answered with `code`.
    pub fn end(mut self, code: Code) {
        if let Some(call) = self.0.take() {
            call.record(code);
        }
    }
}

impl Drop for CallStatus {
    fn drop(&mut self) {
        if let Some(call) = &self.0 {
            call.record(Code::Cancelled);
            fail(&call.span, CANCELLED);
        }
    }
}

impl OpenCall {
    fn record(&self, code: Code) {
        let span = &self.span;
        match (&self.unchecked, code) {
            (None, _) => {}
            // A call may be refused before it reaches the service, so its method may not exist either. The number of
            // values must be bounded.
            (Some(path), Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied) => {
                name_call(span, None);
                span.record("rpc.method_original", path.trim_start_matches('/'));
            }
            (Some(path), _) => record_method(span, path),
        }
        span.record("rpc.status_code", grpc_status_name(code as usize));
        span.record("rpc.grpc.status_code", code as i32);
        // Of the answers, only a server's own faults are errors.
        if let Code::Unknown
        | Code::DeadlineExceeded
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss = code
        {
            fail(span, grpc_status_name(code as usize));
        }
    }
}

/// The `error.type` of a stage that has ended with `status`.
pub fn error_type(status: &Status) -> &'static str {
    grpc_status_name(status.code() as usize)
}

/// Runs a call in `span`. That ends with the head of the response, so it covers only the opening of a stream.
pub fn in_span<B: 'static>(
    span: Span,
    call: BoxFuture<Response<B>, Infallible>,
) -> BoxFuture<Response<B>, Infallible> {
    with_status(CallStatus::of(&span), span, call)
}

fn with_status<B: 'static>(
    status: CallStatus,
    span: Span,
    call: BoxFuture<Response<B>, Infallible>,
) -> BoxFuture<Response<B>, Infallible> {
    if span.is_disabled() {
        return call;
    }
    let call = async move {
        let response = call.await?;
        status.end_with(&response);
        Ok(response)
    };
    Box::pin(call.instrument(span))
}

/// Gives each gRPC call a span, except for health checks, reflection, and the shared streams whose requests have their own.
#[derive(Clone)]
pub(crate) struct Traced(pub(crate) Routes);

impl<B> Service<Request<B>> for Traced
where
    B: tonic::codegen::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<Request<B>>::poll_ready(&mut self.0, cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        const SKIPPED: [&str; 3] = [
            "/grpc.",
            "/quorate.kv.v1.Kv/Pipeline",
            "/quorate.kv.v1.Levels/Pipeline",
        ];
        let (path, kind) = (
            request.uri().path(),
            request.headers().get(header::CONTENT_TYPE),
        );
        let is_grpc = kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let is_skipped =
            path.len() > PATH_BYTES_MAX || SKIPPED.iter().any(|it| path.starts_with(it));
        let span = match is_grpc && !is_skipped && is_enabled() {
            true => begin_unchecked(path, parent_in(request.headers()).as_ref()),
            false => Span::none(),
        };
        let status = CallStatus::new(&span, Some(path));
        with_status(status, span, Box::pin(self.0.call(request)))
    }
}
