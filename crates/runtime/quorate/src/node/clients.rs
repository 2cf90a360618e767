//! The port on which a program serves its clients.

use super::Tls;
use crate::spans::{self, rpc::Traced};
use quorate_process::pages::{Hosts, PageGuard};
use std::convert::Infallible;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response, StatusCode, header};
use tonic::codegen::{BoxFuture, Bytes, Context, Poll, Service, StdError};
use tonic::service::Routes;

/// Requests that a client's connection may have under way; more wait at the client.
const STREAMS_MAX: u32 = 4096;

/// Serves `services` to the clients that connect to `listener`, until `stop` is ready and the requests in flight have
/// been answered. A plain HTTP request that exceeds its header `grpc-timeout` gets status 504.
///
/// # Errors
///
/// If connections can no longer be accepted.
pub async fn serve_clients(
    services: Routes,
    listener: TcpListener,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    serve_clients_by(services, listener, None, stop).await
}

/// [`serve_clients`] with `tls`, see [`Tls::of_server`], or in plain text if it is `None`.
///
/// # Errors
///
/// If connections can no longer be accepted.
pub async fn serve_clients_by(
    services: Routes,
    listener: TcpListener,
    tls: Option<Tls>,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    serve_clients_with(services, listener, tls, true, None, stop).await
}

/// [`serve_clients_by`], also over HTTP/1.1 under the names in `http1`, if it is set. Clear `has_http_routes` only if all routes are gRPC methods,
/// because a plain HTTP request then gets status 200 after its [`http_timeout`].
///
/// # Errors
///
/// If connections can no longer be accepted.
pub async fn serve_clients_with(
    services: Routes,
    listener: TcpListener,
    tls: Option<Tls>,
    has_http_routes: bool,
    http1: Option<Hosts>,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let accepts_http1 = http1.is_some();
    // A browser speaks HTTP/2 only over TLS, where the certificate rules out other names.
    let hosts = http1.unwrap_or(Hosts::Any).or_any_if(tls.is_some());
    let guard = PageGuard::of_listener(listener.local_addr(), hosts);
    // The second router costs each call several allocations, so a port that no browser can reach omits it. With TLS, a page can
    // post a gRPC message as a form, because tonic ignores the content type.
    let services = if has_http_routes || accepts_http1 || tls.is_some() {
        let outer = Routes::default().into_axum_router();
        Routes::from(outer.fallback_service(PlainHttp(services.prepare(), guard)))
    } else {
        services
    };
    let services = if spans::is_enabled() {
        let outer = Routes::default().into_axum_router();
        Routes::from(outer.fallback_service(Traced(services.prepare())))
    } else {
        services
    };
    let router = quorate_transport::server_for_clients()
        .accept_http1(accepts_http1)
        .max_concurrent_streams(Some(STREAMS_MAX))
        .add_routes(services);
    let incoming = quorate_transport::incoming(listener);
    quorate_transport::serve(router, incoming, tls, stop).await
}

/// The time after which a request that is not gRPC must be answered with an error, if it has a valid header `grpc-timeout`.
///
/// tonic's server applies that header to every request, and answers with gRPC's form of an error, which a client of plain
/// HTTP sees as status 200. That cannot be turned off, so this time is up to a tenth shorter than the header says.
pub fn http_timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let kind = headers.get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return None;
    }
    let (number, unit) = text.split_at(text.len().checked_sub(1)?);
    let number: u64 = number.parse().ok()?;
    let time = match unit {
        "H" => Duration::from_secs(number.saturating_mul(3600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    };
    // Timers have a resolution of one millisecond.
    let margin = (time / 10).clamp(Duration::from_millis(2), Duration::from_millis(100));
    Some(time.saturating_sub(margin))
}

/// Answers with status 403 to the pages of other sites, and with 504 after a request's [`http_timeout`].
#[derive(Clone)]
struct PlainHttp(Routes, PageGuard);

impl<B> Service<Request<B>> for PlainHttp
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
        let (method, headers) = (request.method().as_str(), request.headers());
        if let Err(page) = self.1.check(method, |name| headers.get(name)) {
            let mut response = Response::new(Body::new(page.to_string()));
            *response.status_mut() = StatusCode::FORBIDDEN;
            return Box::pin(async { Ok(response) });
        }
        let Some(time) = http_timeout(headers) else {
            return Box::pin(self.0.call(request));
        };
        let response = timeout(time, self.0.call(request));
        Box::pin(async {
            response.await.unwrap_or_else(|_| {
                let mut response = Response::default();
                *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
                Ok(response)
            })
        })
    }
}
