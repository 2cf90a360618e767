//! The port on which a program serves its clients.

use super::Tls;
use tokio::net::TcpListener;
use tonic::service::Routes;

/// Requests that a client's connection may have under way; more wait at the client.
const STREAMS_MAX: u32 = 4096;

/// Serves `services` to the clients that connect to `listener`, until `stop` is ready and the requests in flight have
/// been answered.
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
    serve_clients_with(services, listener, tls, false, stop).await
}

/// [`serve_clients_by`], also over HTTP/1.1 if `accepts_http1` is set.
///
/// # Errors
///
/// If connections can no longer be accepted.
pub async fn serve_clients_with(
    services: Routes,
    listener: TcpListener,
    tls: Option<Tls>,
    accepts_http1: bool,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let router = quorate_transport::server_for_clients()
        .accept_http1(accepts_http1)
        .max_concurrent_streams(Some(STREAMS_MAX))
        .add_routes(services);
    let incoming = quorate_transport::incoming(listener);
    quorate_transport::serve(router, incoming, tls, stop).await
}
