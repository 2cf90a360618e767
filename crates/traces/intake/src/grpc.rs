//! OTLP over gRPC: `opentelemetry.proto.collector.trace.v1.TraceService/Export`; and health checks.
//!
//! A unary call is a POST with a five-byte header before the message and a status in the trailers
//! ([gRPC over HTTP/2]). It is done here rather than by a gRPC library to keep OTLP's statuses: libraries answer
//! what is too large with `OUT_OF_RANGE`, which OTLP clients send again and again.
//!
//! [gRPC over HTTP/2]: https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md

use bytes::{BufMut, Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderName};
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version};
use http_body::Body;
use prost::Message;
use tokio::sync::watch;
use tonic::Status;

use crate::body::Reply;
use crate::compression::{Encoding, SUPPORTED};
use crate::http::ExportResponse;
use crate::problem::Problem;
use crate::request::{GRPC_HEADER, Shared};
use crate::signal::Signal;
use crate::{Sink, Transport, health};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// Whether a request is gRPC's, by its content type.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    content_type
        .and_then(|value| value.strip_prefix(b"application/grpc"))
        .is_some_and(|rest| matches!(rest, [] | [b';', ..]) || rest.starts_with(b"+proto"))
}

/// The gRPC method that is called.
enum Call {
    Export(Encoding),
    Health(Encoding),
    /// The export of something else than traces.
    Other(Signal, Encoding),
}

/// Answers a call.
pub(crate) async fn respond<S, B>(
    shared: &Shared<S>,
    request: Request<B>,
    stop: watch::Receiver<bool>,
) -> Response<Reply>
where
    S: Sink,
    B: Body<Data = Bytes> + Unpin,
{
    let (head, body) = request.into_parts();
    let stats = &shared.options.stats;
    let authorized = match head.uri.path() {
        health::GRPC_CHECK | health::GRPC_WATCH => Ok(()),
        _ => shared.authorize(&head),
    };
    let call = authorized.and_then(|()| check(&head));
    let call = call.and_then(|call| match call {
        Call::Export(_) => shared.check_tenant(&head.headers).map(|()| call),
        _ => Ok(call),
    });
    match call {
        Ok(Call::Export(encoding)) => match shared.take(body, encoding, Transport::Grpc).await {
            Ok(accepted) => success(&ExportResponse::new(&accepted)),
            Err(problem) => failure(&problem),
        },
        Ok(Call::Health(encoding)) => {
            let malformed = |error: prost::DecodeError| Problem::Malformed(error.to_string());
            let message = shared.health_message(body, encoding).await;
            match message
                .and_then(|message| health::CheckRequest::decode(message).map_err(malformed))
            {
                Ok(request) if head.uri.path() == health::GRPC_WATCH => {
                    let statuses = request.watch(shared.sink.clone(), stop);
                    response(Reply::streaming(statuses, ok()))
                }
                Ok(request) if request.is_known() => {
                    success(&request.answer(shared.sink.readiness().is_ok()))
                }
                Ok(_) => {
                    Status::not_found("no such service; the empty name stands for the collector")
                        .into_http()
                }
                Err(problem) => failure(&problem),
            }
        }
        Ok(Call::Other(signal, encoding)) => {
            let answer = shared.relay(signal, &head.headers, body, encoding, Transport::Grpc);
            match answer.await {
                Ok(message) => response(Reply::with_trailers(framed(&message), ok())),
                Err(problem) => failure(&problem),
            }
        }
        Err(problem) => {
            stats.count(Transport::Grpc, problem.outcome());
            let signal = Signal::of_grpc(head.uri.path());
            if signal.is_some() || head.uri.path() == EXPORT {
                shared.note_refusal(signal, &problem);
            }
            failure(&problem)
        }
    }
}

fn check(head: &http::request::Parts) -> Result<Call, Problem> {
    if head.version != Version::HTTP_2 {
        return Err(Problem::Malformed("gRPC needs HTTP/2".into()));
    }
    if head.method != Method::POST {
        return Err(Problem::Method("gRPC calls are POST requests"));
    }
    let encoding = || Encoding::parse(head.headers.get(GRPC_ENCODING));
    match head.uri.path() {
        EXPORT => encoding().map(Call::Export),
        health::GRPC_CHECK | health::GRPC_WATCH => encoding().map(Call::Health),
        path => match Signal::of_grpc(path) {
            Some(signal) => Ok(Call::Other(signal, encoding()?)),
            None => Err(Problem::Path("no such gRPC service or method")),
        },
    }
}

/// A message with its header.
pub(crate) fn frame(message: &impl Message) -> Bytes {
    framed(&message.encode_to_vec())
}

fn framed(message: &[u8]) -> Bytes {
    let length = message.len();
    let mut data = BytesMut::with_capacity(GRPC_HEADER + length);
    data.put_u8(0);
    data.put_u32(length as u32);
    data.extend_from_slice(message);
    data.freeze()
}

/// The trailers of a call that has succeeded.
fn ok() -> HeaderMap {
    HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from_static("0"))])
}

fn success(message: &impl Message) -> Response<Reply> {
    response(Reply::with_trailers(frame(message), ok()))
}

fn response(reply: Reply) -> Response<Reply> {
    let mut response = Response::new(reply);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

fn failure(problem: &Problem) -> Response<Reply> {
    let mut response = problem.grpc_status().into_http::<Reply>();
    if matches!(problem, Problem::Encoding(_)) {
        let supported = HeaderValue::from_static(SUPPORTED);
        response
            .headers_mut()
            .insert(GRPC_ACCEPT_ENCODING, supported);
    }
    response
}
