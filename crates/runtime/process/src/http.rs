//! A port for HTTP/1.1 and HTTP/2, with limits on connections and on idle time.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{Extensions, StatusCode};
use axum::response::IntoResponse;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connections::{ABANDONED_CALLS_MAX, HTTP_BUSY, Listener};
use crate::descriptors::{Callers, TLS_BUSY, connection_limit};
use crate::pages::{Hosts, PageGuard};
use crate::task::SpawnBoxed;

/// The time for a new connection to send its first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for an HTTP/1.1 connection to send the head of its next request. This exceeds the usual scrape intervals
/// and the idle timeouts of common clients and load balancers, so that they close the connection first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// An HTTP/2 client that has vanished is detected by pings at this interval.
const PING_EVERY: Duration = Duration::from_secs(20);

/// A connection, in plain text or encrypted.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A connection, and the extensions for each of its requests.
pub type Established = (Box<dyn Connection>, Extensions);

/// Performs a TLS handshake; the result is `None` if it fails.
pub type Handshake = Arc<dyn Fn(TcpStream) -> BoxFuture<Option<Established>> + Send + Sync>;

/// Serves `routes` until the future is dropped, which also closes the connections. The extensions of each request
/// contain the client's `SocketAddr`. A [`PageGuard`] refuses the requests of other sites' pages.
///
/// The port takes at most a quarter of the descriptors that clients may use, so a flood on it cannot lock them out.
/// The future is boxed so that the HTTP server is compiled only once.
pub fn serve(
    listener: TcpListener,
    handshake: Option<Handshake>,
    hosts: Hosts,
    routes: Router,
) -> BoxFuture<Infallible> {
    let connections_max = connection_limit(Callers::Clients) as usize / 4;
    Box::pin(accept(listener, handshake, hosts, routes, connections_max))
}

async fn accept(
    listener: TcpListener,
    handshake: Option<Handshake>,
    hosts: Hosts,
    routes: Router,
    connections_max: usize,
) -> Infallible {
    let guard = PageGuard::of_listener(listener.local_addr(), hosts.or_any_if(handshake.is_some()));
    let refusal = handshake.as_ref().map_or(HTTP_BUSY, |_| &TLS_BUSY);
    let mut listener = Listener::new(listener, Callers::Operators, refusal);
    let mut connections = JoinSet::new();
    loop {
        let stream = listener.accept().await;
        while connections.try_join_next().is_some() {}
        if connections.len() < connections_max {
            let served = serve_connection(stream, handshake.clone(), guard, routes.clone());
            connections.spawn_boxed(served);
        } else {
            let warning = format!(
                "too many connections: this port takes {connections_max}, a quarter of the open files of clients"
            );
            listener.send_refusal(stream, &warning);
        }
    }
}

async fn serve_connection(
    stream: TcpStream,
    handshake: Option<Handshake>,
    guard: PageGuard,
    routes: Router,
) {
    let address = stream.peer_addr();
    let connection: Option<Established> = match handshake {
        Some(handshake) => handshake(stream).await,
        None => match timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut [0])).await {
            Ok(Ok(1)) => Some((Box::new(stream), Extensions::new())),
            _ => None,
        },
    };
    let Some((connection, mut extensions)) = connection else {
        return;
    };
    if let Ok(address) = address {
        extensions.insert(address);
    }
    let mut builder = Builder::new(TokioExecutor::new());
    let mut http1 = builder.http1();
    http1
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT);
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .max_pending_accept_reset_streams(ABANDONED_CALLS_MAX)
        .keep_alive_interval(PING_EVERY);
    let routes = TowerToHyperService::new(routes);
    let requested = Notify::new();
    let service = service_fn(|mut request: hyper::Request<_>| {
        request.extensions_mut().extend(extensions.clone());
        requested.notify_one();
        let checked = guard.check(request.method().as_str(), |it| request.headers().get(it));
        let called = checked.map(|()| routes.call(request));
        async move {
            match called {
                Ok(response) => response.await,
                Err(page) => Ok((StatusCode::FORBIDDEN, page.to_string()).into_response()),
            }
        }
    });
    let served = builder.serve_connection(TokioIo::new(connection), service);
    // hyper has no timeout for a client that stops before its protocol is known.
    let without_request = timeout(IDLE_TIMEOUT, requested.notified());
    tokio::select! {
        ended = served => tracing::debug!(?ended, "an HTTP connection has ended"),
        Err(_) = without_request => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task;
    use axum::routing::get;
    use std::net::SocketAddr;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    async fn start(connections_max: usize) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let routes = Router::new().route("/", get(|| async { "hello" }));
        let accepting = accept(listener, None, Hosts::Local, routes, connections_max);
        task::spawn_in_test(accepting);
        address
    }

    async fn status(stream: &mut TcpStream) -> String {
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        String::from_utf8_lossy(&start[9..]).into_owned()
    }

    #[tokio::test]
    async fn a_full_port_refuses_new_connections_and_serves_open_ones() {
        let address = start(1).await;
        let mut first = TcpStream::connect(address).await.unwrap();
        let mut second = TcpStream::connect(address).await.unwrap();
        assert_eq!(status(&mut second).await, "503");
        first.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(status(&mut first).await, "200");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_are_closed_at_every_stage() {
        let address = start(8).await;
        for sent in ["", "PRI * ", "GET / HT", "GET / HTTP/1.1\r\n\r\n"] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(sent.as_bytes()).await.unwrap();
            let mut received = Vec::new();
            let closed = timeout(IDLE_TIMEOUT * 100, stream.read_to_end(&mut received));
            assert!(closed.await.is_ok(), "{sent:?}");
        }
    }
}
