//! The JSON gateway under `/v3`. It translates each request into a gRPC call within the process, by the descriptors of the
//! `.proto` files, so it has no code for any single method.
//!
//! The body of a request is a sequence of JSON objects. A stream answers with a line `{"result":…}` for each message, and
//! perhaps a last one with `{"error":…}`.

use super::Grpc;
use super::grpc::REQUEST_SLACK_BYTES;
use crate::errors::Reply;
use crate::server::Server;
use crate::server::callers::Client;
use crate::services::{DESCRIPTORS, methods, path_of};
use axum::Router;
use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use prost_reflect::{
    DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions,
};
use quorate::node::http_timeout;
use serde::de::IgnoredAny;
use serde_json::json;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

/// A gRPC message follows a byte for compression and four for its length.
const PREFIX_BYTES: usize = 5;

struct Gateway {
    server: Server,
    grpc: Grpc,
    /// As in etcd, all calls of the gateway share one limit of `--max-concurrent-streams`.
    calls: Arc<Semaphore>,
}

pub(super) fn router(server: &Server, grpc: &Grpc) -> Router {
    let calls = server
        .config
        .streams_max
        .map_or(Semaphore::MAX_PERMITS, |it| it as usize);
    let gateway = Arc::new(Gateway {
        server: server.clone(),
        grpc: grpc.clone(),
        calls: Arc::new(Semaphore::new(calls)),
    });
    let option = DESCRIPTORS.get_extension_by_name("etcdserverpb.post");
    let mut router = Router::new();
    for (method, option) in methods().zip(option.iter().cycle()) {
        let paths = method.options().get_extension(option).into_owned();
        for path in paths
            .as_list()
            .into_iter()
            .flatten()
            .filter_map(|it| it.as_str())
        {
            let (gateway, method) = (gateway.clone(), method.clone());
            let handler = post(async move |request: Request| gateway.call(method, request).await);
            // Clients of etcd 3.3 use this prefix.
            router = router.route(&path.replacen("v3", "v3beta", 1), handler.clone());
            router = router.route(path, handler);
        }
    }
    router
}

impl Gateway {
    async fn call(&self, method: MethodDescriptor, request: Request) -> Response {
        let client = request.extensions().get::<Client>();
        let has_name =
            client.is_some_and(|it| it.common_name.as_ref().is_some_and(|it| !it.is_empty()));
        // A browser sends its certificate with any request that a page makes, so the name must not count here.
        if has_name && self.server.state().accounts.is_enabled {
            let why = "CommonName of client sending a request against gateway will be ignored and not used as expected\n";
            return (StatusCode::BAD_REQUEST, why).into_response();
        }
        let mut responses = match self.begin(&method, request).await {
            Ok(responses) => responses,
            Err(status) => return refuse(&status),
        };
        let first = responses.next().await;
        let code = first.as_ref().map_or_else(http_status, |_| StatusCode::OK);
        if !method.is_server_streaming() {
            let first = first
                .and_then(|first| first.ok_or_else(|| Status::internal("there is no response")));
            // The status follows the response, and the metrics need it.
            let _ = responses.next().await;
            return respond(
                code,
                first
                    .unwrap_or_else(|status| error(&status).to_string().into())
                    .into(),
            );
        }
        let lines = stream::unfold(Some((Some(first), responses)), |state| async move {
            let (first, mut responses) = state?;
            let next = match first {
                Some(first) => first,
                None => responses.next().await,
            };
            Some(match next.transpose()? {
                Ok(json) => (
                    [&b"{\"result\":"[..], &json, b"}\n"].concat(),
                    Some((None, responses)),
                ),
                Err(status) => (
                    format!("{}\n", json!({ "error": error(&status) })).into(),
                    None,
                ),
            })
        });
        respond(code, Body::from_stream(lines.map(Ok::<_, Infallible>)))
    }

    async fn begin(&self, method: &MethodDescriptor, request: Request) -> Reply<Responses> {
        let (parts, body) = request.into_parts();
        let time = http_timeout(&parts.headers);
        if time.is_none() && (parts.headers.get("grpc-timeout")).is_some_and(|it| !it.is_empty()) {
            let why = "invalid grpc-timeout: use a number and one of the units H, M, S, m, u and n";
            return Err(Status::invalid_argument(why));
        }
        let deadline = time.and_then(|time| Instant::now().checked_add(time));
        let mut requests = Requests {
            body: body.into_data_stream(),
            buffer: BytesMut::new(),
            // Base64 adds a third.
            bytes_max: self.server.config.request_bytes_max * 4 / 3 + REQUEST_SLACK_BYTES,
            descriptor: method.input(),
        };
        let body = match method.is_client_streaming() {
            true => stream::try_unfold(requests, |mut requests| async move {
                Ok(requests.next().await?.map(|message| (message, requests)))
            })
            .boxed(),
            false => {
                let empty = Bytes::from_static(&[0; PREFIX_BYTES]);
                stream::iter([Ok::<_, Status>(requests.next().await?.unwrap_or(empty))]).boxed()
            }
        };
        let body = tonic::body::Body::new(StreamBody::new(body.map_ok(Frame::data)));
        let call = Request::post(path_of(method)).body(body);
        let mut call = call.map_err(|error| Status::internal(error.to_string()))?;
        for (name, value) in &parts.headers {
            let wanted = name.as_str().strip_prefix("grpc-metadata-");
            let is_passed = matches!(
                name.as_str(),
                "authorization" | "traceparent" | "tracestate"
            );
            let wanted = wanted.or(is_passed.then_some(name.as_str()));
            if let Some(name) = wanted.and_then(|name| HeaderName::try_from(name).ok()) {
                match name.as_str() {
                    "traceparent" | "tracestate" => {
                        _ = call.headers_mut().append(name, value.clone())
                    }
                    _ => _ = call.headers_mut().insert(name, value.clone()),
                }
            }
        }
        let turn = self.calls.clone().acquire_owned().await.ok();
        let Ok(response) = self.grpc.call(call).await;
        Ok(Responses {
            status: Status::from_header_map(response.headers()),
            body: response.into_body(),
            buffer: BytesMut::new(),
            descriptor: method.output(),
            deadline,
            _turn: turn,
        })
    }
}

/// Translates the JSON objects of a body into gRPC messages.
struct Requests {
    body: BodyDataStream,
    buffer: BytesMut,
    bytes_max: usize,
    descriptor: MessageDescriptor,
}

impl Requests {
    async fn next(&mut self) -> Reply<Option<Bytes>> {
        let mut may_be_complete = true;
        loop {
            let mut objects =
                serde_json::Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
            match may_be_complete.then(|| objects.next()).flatten() {
                Some(Ok(_)) => {
                    let object = self.buffer.split_to(objects.byte_offset());
                    return self.translate(&object).map(Some);
                }
                Some(Err(error)) if !error.is_eof() => {
                    return Err(Status::invalid_argument(error.to_string()));
                }
                _ => {}
            }
            if self.buffer.len() > self.bytes_max {
                return Err(Status::resource_exhausted(format!(
                    "a request may have at most {} bytes",
                    self.bytes_max
                )));
            }
            let chunk = self.body.try_next().await;
            let Some(chunk) = chunk.map_err(|error| Status::cancelled(error.to_string()))? else {
                return match self.buffer.trim_ascii() {
                    [] => Ok(None),
                    rest => self.translate(rest).map(Some),
                };
            };
            // Parsing the beginning of a long value again for each chunk would take quadratic time.
            may_be_complete = chunk.contains(&b'}');
            self.buffer.put(chunk);
        }
    }

    fn translate(&self, json: &[u8]) -> Reply<Bytes> {
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let mut parser = serde_json::Deserializer::from_slice(json);
        let message = DynamicMessage::deserialize_with_options(
            self.descriptor.clone(),
            &mut parser,
            &options,
        );
        let message = message
            .map_err(|error| Status::invalid_argument(error.to_string()))?
            .encode_to_vec();
        Ok([&[0][..], &(message.len() as u32).to_be_bytes(), &message]
            .concat()
            .into())
    }
}

/// Translates the messages of a gRPC response into JSON.
struct Responses {
    body: super::Metered,
    buffer: BytesMut,
    status: Option<Status>,
    descriptor: MessageDescriptor,
    /// Ends a stream. Until the first response, the router applies the same time.
    deadline: Option<Instant>,
    _turn: Option<OwnedSemaphorePermit>,
}

impl Responses {
    async fn next(&mut self) -> Reply<Option<Vec<u8>>> {
        loop {
            let length = self
                .buffer
                .get(1..PREFIX_BYTES)
                .map(|mut it| it.get_u32() as usize);
            if let Some(length) = length.filter(|length| PREFIX_BYTES + length <= self.buffer.len())
            {
                let message = self
                    .buffer
                    .split_to(PREFIX_BYTES + length)
                    .freeze()
                    .slice(PREFIX_BYTES..);
                return self
                    .translate(message)
                    .map(Some)
                    .map_err(|error| Status::internal(error.to_string()));
            }
            if let Some(status) = self.status.take().filter(|it| it.code() != Code::Ok) {
                return Err(status);
            }
            let frame = match self.deadline {
                Some(deadline) => (timeout_at(deadline, self.body.frame()).await)
                    .map_err(|_| deadline_exceeded())?,
                None => self.body.frame().await,
            };
            let Some(frame) = frame.transpose()? else {
                return Ok(None);
            };
            self.status = frame.trailers_ref().and_then(Status::from_header_map);
            self.buffer.put(frame.into_data().unwrap_or_default());
        }
    }

    fn translate(&self, message: Bytes) -> Result<Vec<u8>, crate::Fatal> {
        let options = SerializeOptions::new().use_proto_field_name(true);
        let mut json = serde_json::Serializer::new(Vec::new());
        DynamicMessage::decode(self.descriptor.clone(), message)?
            .serialize_with_options(&mut json, &options)?;
        Ok(json.into_inner())
    }
}

pub(super) fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

pub(super) fn refuse(status: &Status) -> Response {
    respond(http_status(status), error(status).to_string().into())
}

fn respond(code: StatusCode, body: Body) -> Response {
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

fn error(status: &Status) -> serde_json::Value {
    json!({ "code": status.code() as i32, "message": status.message() })
}

/// The mapping that `google.rpc.Code` documents.
fn http_status(status: &Status) -> StatusCode {
    match status.code() {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or_default(),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
