//! A server's span for a gRPC call, by OpenTelemetry's conventions for RPC.

use super::{CANCELLED, TraceContext, begin, fail, is_enabled, root_span};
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

/// The span of a call of `path`, which has the form `/package.Service/Method`.
pub fn begin_call(path: &str, parent: Option<&TraceContext>) -> Span {
    let name = path.trim_start_matches('/');
    let (service, method) = name.split_once('/').unwrap_or_default();
    begin(parent, &|| {
        root_span!(
            "call",
            otel.name = name,
            otel.kind = "server",
            rpc.system = "grpc",
            rpc.service = service,
            rpc.method = method,
            rpc.grpc.status_code = Empty
        )
    })
}

/// [`begin_call`] for a request with these headers.
pub fn begin_request(path: &str, headers: &HeaderMap) -> Span {
    if !is_enabled() || path.len() > PATH_BYTES_MAX {
        return Span::none();
    }
    let values = |name| Vec::from_iter(headers.get_all(name).iter().map(|it| it.as_bytes()));
    // The standard joins several `tracestate` headers, and several `traceparent` headers are malformed.
    let parent = match values("traceparent")[..] {
        [traceparent] => TraceContext::new(traceparent, &values("tracestate").join(&b',')),
        _ => None,
    };
    begin_call(path, parent.as_ref())
}

/// Records the status of a call in its span. A call that is dropped without one has timed out, or its client has left.
pub struct CallStatus(Option<Span>);

impl CallStatus {
    /// The status of the call that runs in `span`.
    pub fn of(span: &Span) -> Self {
        CallStatus((!span.is_disabled()).then(|| span.clone()))
    }

    /// Records that the call was answered with `code`.
    pub fn end(mut self, code: Code) {
        if let Some(span) = self.0.take() {
            record(&span, code);
        }
    }
}

impl Drop for CallStatus {
    fn drop(&mut self) {
        if let Some(span) = &self.0 {
            record(span, Code::Cancelled);
            fail(span, CANCELLED);
        }
    }
}

/// Of the answers, only a server's own faults are errors.
fn record(span: &Span, code: Code) {
    span.record("rpc.grpc.status_code", code as i32);
    let kind = match code {
        Code::Unknown => "UNKNOWN",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        _ => return,
    };
    fail(span, kind);
}

/// Runs a call in `span`. That ends with the head of the response, so it covers only the opening of a stream.
pub fn in_span<B: 'static>(
    span: Span,
    call: BoxFuture<Response<B>, Infallible>,
) -> BoxFuture<Response<B>, Infallible> {
    if span.is_disabled() {
        return call;
    }
    let status = CallStatus::of(&span);
    let call = async move {
        let response = call.await?;
        let code = response.headers().get(Status::GRPC_STATUS);
        status.end(code.map_or(Code::Ok, |it| Code::from_bytes(it.as_bytes())));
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
        let span = match is_grpc && !SKIPPED.iter().any(|it| path.starts_with(it)) {
            true => begin_request(path, request.headers()),
            false => Span::none(),
        };
        in_span(span, Box::pin(self.0.call(request)))
    }
}
