//! Requests to the backend: OTLP over HTTP, and over gRPC, which is HTTP/2 with a few headers more.
//!
//! A gRPC call with one message each way is a POST whose body is five bytes and the message, and whose
//! answer ends in trailers with the status ("gRPC over HTTP2" in the gRPC repository's `doc`). So one
//! client serves both, bodies are compressed in the same place, and nothing is decoded or copied.

use quorate_process::secrets::quotable_secrets;
use quorate_process::task;
use std::error::Error;
use std::io::{self, Write};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, TE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use tonic::{Code, Status};

use super::answer::{Failure, Kind, Taken, taken};
use super::connections::Connections;
use super::{Config, ForwardError, Protocol};

/// The paths of one signal's export.
#[derive(Clone, Copy, Debug)]
pub(super) struct Paths {
    pub(super) grpc: &'static str,
    pub(super) http: &'static str,
}

const TRACES: Paths = Paths {
    grpc: "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    http: "/v1/traces",
};

/// An answer is a few bytes; an error page may be some more.
const ANSWER_BYTES: usize = 256 << 10;

/// Compression of a message of gRPC, and its length.
const GRPC_PREFIX_BYTES: usize = 5;

#[derive(Clone, Debug)]
pub(crate) struct Client {
    connections: Connections,
    uri: Uri,
    headers: HeaderMap,
    protocol: Protocol,
    gzip: bool,
    /// The path of OTLP over HTTP, if that of the endpoint does not end with it.
    missing_path: Option<&'static str>,
}

impl Client {
    pub(crate) fn new(config: &Config) -> Result<Self, ForwardError> {
        Client::with_paths(config, TRACES)
    }

    pub(super) fn with_paths(config: &Config, paths: Paths) -> Result<Self, ForwardError> {
        let (uri, headers) = (uri(config, paths)?, headers(config)?);
        let has_path = config.protocol == Protocol::Grpc || uri.path().ends_with(paths.http);
        Ok(Client {
            missing_path: (!has_path).then_some(paths.http),
            connections: Connections::new(config, &uri)?,
            uri,
            headers,
            protocol: config.protocol,
            gzip: config.gzip,
        })
    }

    /// If a response with this status may be due to an endpoint that lacks OTLP's path: a text to append that says so.
    pub(super) fn advice(&self, status: StatusCode) -> String {
        match (status, self.missing_path) {
            (StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, Some(path)) => {
                format!(
                    "; an endpoint with a path is used as it is, so it may lack {path} at its end"
                )
            }
            _ => String::new(),
        }
    }

    /// Sends one `ExportTraceServiceRequest`, and waits for the answer until `timeout`.
    pub(crate) async fn send(&self, message: Bytes, timeout: Duration) -> Result<Taken, Failure> {
        let request = self.request(message).await;
        let request =
            request.map_err(|error| Failure::unsent(format!("compression failed: {error}")))?;
        match tokio::time::timeout(timeout, self.answer(request)).await {
            Ok(answer) => answer,
            Err(_) => Err(Failure::too_long(format!("no answer within {timeout:?}"))),
        }
    }

    /// Sends a message, and returns the response without interpreting it. Trailers are added to its headers. Of `headers`, only
    /// the content type replaces one that the client has.
    pub(super) async fn exchange(
        &self,
        message: Bytes,
        headers: HeaderMap,
    ) -> io::Result<Response<Bytes>> {
        let mut request = self.request(message).await?;
        for (name, value) in &headers {
            if name == CONTENT_TYPE || !self.headers.contains_key(name) {
                request.headers_mut().insert(name, value.clone());
            }
        }
        let response = self.connections.request(request).await;
        let (mut head, body) = response
            .map_err(|error| io::Error::other(causes(&error)))?
            .into_parts();
        let body = match Limited::new(body, ANSWER_BYTES).collect().await {
            Ok(body) => body,
            Err(error) if error.is::<http_body_util::LengthLimitError>() => Default::default(),
            Err(error) => return Err(io::Error::other(causes(&*error))),
        };
        head.headers
            .extend(body.trailers().cloned().unwrap_or_default());
        let body = self.without_secrets(head.status, body.to_bytes());
        Ok(Response::from_parts(head, body))
    }

    /// Overwrites the endpoint's path and query in an error page. The length stays, so that protobuf can still be decoded.
    fn without_secrets(&self, status: StatusCode, body: Bytes) -> Bytes {
        if status.is_success() || self.protocol == Protocol::Grpc {
            return body;
        }
        let (url, mut body) = (self.uri.to_string(), body.to_vec());
        for secret in quotable_secrets(&url).map(str::as_bytes) {
            for at in 0..body.len() {
                if body[at..].starts_with(secret) {
                    body[at..at + secret.len()].fill(b'*');
                }
            }
        }
        body.into()
    }

    async fn request(&self, message: Bytes) -> io::Result<Request<Full<Bytes>>> {
        let mut request = Request::new(Full::new(self.body(message).await?));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }

    async fn answer(&self, request: Request<Full<Bytes>>) -> Result<Taken, Failure> {
        let response = self.connections.request(request).await.map_err(|error| {
            if error.is_connect() {
                Failure::unsent(causes(&error))
            } else {
                // Proxies have time-outs of their own, and end the connection.
                Failure::too_long(causes(&error))
            }
        });
        let (head, body) = response?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES).collect().await;
        let body = match body {
            Ok(body) => body,
            // What it begins with says enough if it is an error, and a success is a success.
            Err(error) if error.is::<http_body_util::LengthLimitError>() => {
                return answer(
                    self.protocol,
                    &Response::from_parts(head, ()),
                    None,
                    Bytes::new(),
                );
            }
            Err(error) => return Err(Failure::too_long(causes(&*error))),
        };
        let trailers = body.trailers().cloned();
        let response = Response::from_parts(head, ());
        let body = self.without_secrets(response.status(), body.to_bytes());
        answer(self.protocol, &response, trailers, body).map_err(|mut failure| {
            failure.reason += &self.advice(response.status());
            failure
        })
    }

    /// The message as the protocol has it, compressed if that is wanted.
    async fn body(&self, message: Bytes) -> io::Result<Bytes> {
        if !self.gzip {
            return Ok(match self.protocol {
                Protocol::Http => message,
                Protocol::Grpc => prefixed(0, &message),
            });
        }
        let protocol = self.protocol;
        // Some milliseconds for a megabyte, which others on this runtime would have to wait for.
        let compress = move || {
            let compressed = gzip(&message)?;
            Ok(match protocol {
                Protocol::Http => compressed,
                Protocol::Grpc => prefixed(1, &compressed),
            })
        };
        let compressed = task::spawn_blocking(compress).await;
        compressed.map_err(io::Error::other).flatten()
    }
}

fn gzip(message: &[u8]) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::with_capacity(message.len() / 4), Compression::fast());
    encoder.write_all(message)?;
    Ok(encoder.finish()?.into())
}

fn prefixed(compressed: u8, message: &[u8]) -> Bytes {
    let mut body = BytesMut::with_capacity(GRPC_PREFIX_BYTES + message.len());
    body.put_u8(compressed);
    // Requests are far shorter than 4 GiB.
    body.put_u32(message.len() as u32);
    body.put_slice(message);
    body.freeze()
}

/// Interprets the response.
fn answer(
    protocol: Protocol,
    response: &Response<()>,
    trailers: Option<HeaderMap>,
    body: Bytes,
) -> Result<Taken, Failure> {
    let (code, headers) = (response.status(), response.headers());
    if !code.is_success() {
        return Err(Failure::of_http(code, headers, &body));
    }
    if protocol == Protocol::Http {
        // The header alone proves nothing, because some frameworks call every body HTML.
        if has_type(headers, b"text/html") && body.trim_ascii_start().starts_with(b"<") {
            let reason = "the endpoint answers with a web page";
            return Err(Failure::new(Kind::Misconfigured, reason));
        }
        return Ok(taken(body));
    }
    // A call that fails at once has its status among the headers.
    let status = trailers.as_ref().and_then(Status::from_header_map);
    match status.or_else(|| Status::from_header_map(headers)) {
        Some(status) if status.code() == Code::Ok => {
            Ok(taken(body.slice(GRPC_PREFIX_BYTES.min(body.len())..)))
        }
        Some(status) => Err(Failure::of_status(&status)),
        None if code == StatusCode::OK && !has_type(headers, b"application/grpc") => {
            let reason = "the endpoint does not speak gRPC";
            Err(Failure::new(Kind::Misconfigured, reason))
        }
        None => Err(Failure::new(
            Kind::Later(Duration::ZERO),
            "the response ended without a gRPC status",
        )),
    }
}

fn has_type(headers: &HeaderMap, wanted: &[u8]) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    content_type.is_some_and(|value| value.starts_with(wanted))
}

fn uri(config: &Config, paths: Paths) -> Result<Uri, ForwardError> {
    let problem = |problem: String| ForwardError::Endpoint {
        endpoint: config.public_endpoint(),
        problem,
    };
    let uri: Uri = config
        .endpoint
        .parse()
        .map_err(|error: http::uri::InvalidUri| problem(error.to_string()))?;
    match uri.scheme_str() {
        Some("http" | "https") => {}
        _ => return Err(problem("it must begin with http:// or https://".to_owned())),
    }
    if uri.authority().is_some_and(|it| it.as_str().contains('@')) {
        let why = "a user and a password are not sent; set the header `authorization` instead";
        return Err(problem(why.to_owned()));
    }
    let path = match (config.protocol, uri.path()) {
        (Protocol::Grpc, _) => paths.grpc,
        (Protocol::Http, "" | "/") => paths.http,
        (Protocol::Http, _) => return Ok(uri),
    };
    if uri.query().is_some() {
        let why = "a query is sent only over HTTP, and only after a path such as";
        return Err(problem(format!("{why} {}", paths.http)));
    }
    let mut parts = uri.into_parts();
    parts.path_and_query = Some(http::uri::PathAndQuery::from_static(path));
    Uri::from_parts(parts).map_err(|error| problem(error.to_string()))
}

fn headers(config: &Config) -> Result<HeaderMap, ForwardError> {
    let mut headers = HeaderMap::new();
    let agent = concat!("quorate/", env!("CARGO_PKG_VERSION"));
    headers.insert(USER_AGENT, HeaderValue::from_static(agent));
    match config.protocol {
        Protocol::Http => {
            let protobuf = HeaderValue::from_static("application/x-protobuf");
            headers.insert(CONTENT_TYPE, protobuf);
            if config.gzip {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            }
        }
        Protocol::Grpc => {
            let grpc = HeaderValue::from_static("application/grpc");
            headers.insert(CONTENT_TYPE, grpc);
            headers.insert(TE, HeaderValue::from_static("trailers"));
            if config.gzip {
                let encoding = HeaderName::from_static("grpc-encoding");
                headers.insert(encoding, HeaderValue::from_static("gzip"));
            }
        }
    }
    for (name, value) in &config.headers {
        // A name that was written as `name: value` ends with its secret.
        let mut words = name.trim_start().split_inclusive([':', '=', ' ']);
        let shown = words.next().unwrap_or_default();
        let problem = |problem| ForwardError::Header {
            name: shown.to_owned(),
            problem,
        };
        let name = HeaderName::try_from(name).map_err(|_| problem("its name is not valid"))?;
        if headers.contains_key(&name) {
            return Err(problem("it is set by the protocol"));
        }
        let value = HeaderValue::try_from(value).map_err(|_| problem("its value is not valid"))?;
        headers.insert(name, value);
    }
    Ok(headers)
}

/// The error with its causes: hyper's own text is only "client error".
fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_web_page_is_no_acceptance() {
        let response = Response::builder().header(CONTENT_TYPE, "text/html; charset=utf-8");
        let response = response.body(()).unwrap();
        let to = |body: &'static str| answer(Protocol::Http, &response, None, body.into());
        let page = to("\n<!doctype html><title>Sign in</title>");
        assert_eq!(page.map_err(|it| it.kind), Err(Kind::Misconfigured));
        assert!(to("").is_ok() && to("ok").is_ok());
    }
}
