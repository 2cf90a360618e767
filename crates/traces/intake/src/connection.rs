//! One connection: which protocol it speaks, and its settings.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Extensions, Request, Response, Version};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulConnection;
use quorate_access::CertificateNames;
use quorate_process::pages::PageGuard;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::body::Reply;
use crate::request::Shared;
use crate::upload::Upload;
use crate::{Limits, Sink, grpc, http as otlp_http};

/// The first bytes of every HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Bytes that may be under way on one stream: several requests of 500 spans, whatever the round trip.
const STREAM_WINDOW: u32 = 2 << 20;
/// The flow-control window for all streams of a connection together.
const CONNECTION_WINDOW: u32 = 8 << 20;
/// A request should be few frames: HTTP/2's default of 16 KiB makes fifteen of one of 233 KiB. A connection
/// holds one frame that has not arrived completely, uncounted.
const FRAME: u32 = 256 << 10;
/// A client that vanished silently is noticed after this interval plus the ping's timeout.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is closed after this many streams were reset for errors of the client (CVE-2025-8671).
const ERROR_RESETS: usize = 256;
/// Between looks at a connection whose first bytes come one by one.
const PREFACE_PAUSE: Duration = Duration::from_millis(10);

/// Serves a connection until it ends, or until its requests have ended after `stop` changed.
pub(crate) async fn serve<S: Sink>(
    stream: TcpStream,
    guard: PageGuard,
    shared: Arc<Shared<S>>,
    mut stop: watch::Receiver<bool>,
) {
    // Access control finds the client's address and certificate in the extensions of each request.
    let mut client = Extensions::new();
    if let (Some(_), Ok(address)) = (&shared.access, stream.peer_addr()) {
        client.insert(address);
    }
    let Some(tls) = &shared.options.tls else {
        let limits = &shared.options.limits;
        let is_http2 = tokio::select! {
            found = timeout(limits.header_timeout, is_http2(&stream)) => found,
            _ = stop.changed() => return,
        };
        if let Ok(Ok(is_http2)) = is_http2 {
            talk(stream, is_http2, client, guard, shared, stop).await;
        }
        return;
    };
    let secured = tokio::select! {
        secured = tls.accept_http(stream) => secured,
        _ = stop.changed() => return,
    };
    if let Some(stream) = secured {
        let (_, session) = stream.get_ref();
        let is_http2 = session.alpn_protocol() == Some(b"h2");
        if let (Some(_), Some([own, ..])) = (&shared.access, session.peer_certificates()) {
            client.insert(CertificateNames::of(own));
        }
        talk(stream, is_http2, client, guard, shared, stop).await;
    }
}

async fn talk<S: Sink>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    is_http2: bool,
    client: Extensions,
    guard: PageGuard,
    shared: Arc<Shared<S>>,
    stop: watch::Receiver<bool>,
) {
    let limits = &shared.options.limits;
    let io = TokioIo::new(stream);
    let service = service_fn({
        let (shared, stop) = (shared.clone(), stop.clone());
        move |mut request: Request<Incoming>| {
            request.extensions_mut().extend(client.clone());
            let (shared, stop) = (shared.clone(), stop.clone());
            async move { Ok::<_, Infallible>(respond(&shared, guard, request, stop).await) }
        }
    });
    let ended = if is_http2 {
        let connection = http2_settings(limits).serve_connection(io, service);
        drive(connection, stop).await
    } else {
        let connection = http1_settings(limits).serve_connection(io, service);
        drive(connection, stop).await
    };
    if let Err(error) = ended {
        tracing::debug!("a connection ended: {error}");
    }
}

/// Runs a connection to its end, which is soon when the server stops.
async fn drive<C: GracefulConnection>(
    connection: C,
    mut stop: watch::Receiver<bool>,
) -> Result<(), C::Error> {
    let mut connection = pin!(connection);
    tokio::select! {
        ended = connection.as_mut() => return ended,
        _ = stop.wait_for(|stopped| *stopped) => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

async fn respond<S: Sink>(
    shared: &Shared<S>,
    guard: PageGuard,
    request: Request<Incoming>,
    stop: watch::Receiver<bool>,
) -> Response<Reply> {
    if request.version() == Version::HTTP_2 {
        return answer(shared, guard, request, stop).await;
    }
    let deadline = Instant::now() + shared.options.limits.body_timeout;
    let (head, body) = request.into_parts();
    let mut upload = Upload::new(&head.headers, body);
    let response = answer(shared, guard, Request::from_parts(head, &mut upload), stop).await;
    // The answer does not wait for a slow upload beyond the deadline.
    let _ = timeout_at(deadline, upload.discard()).await;
    response
}

async fn answer<S, B>(
    shared: &Shared<S>,
    guard: PageGuard,
    request: Request<B>,
    stop: watch::Receiver<bool>,
) -> Response<Reply>
where
    S: Sink,
    B: Body<Data = Bytes> + Unpin,
{
    let (method, headers) = (request.method(), request.headers());
    let cors = shared.options.cors.as_ref();
    if let Err(page) = guard.check(method.as_str(), |name| headers.get(name))
        && !cors.is_some_and(|cors| cors.includes(headers))
    {
        return otlp_http::refuse_page(shared, request.uri().path(), page);
    }
    if grpc::is_grpc(request.headers()) {
        grpc::respond(shared, request, stop).await
    } else {
        otlp_http::respond(shared, request).await
    }
}

/// Whether a client begins with HTTP/2's preface; looks without taking anything.
async fn is_http2(stream: &TcpStream) -> io::Result<bool> {
    let mut start = [0; PREFACE.len()];
    loop {
        let length = stream.peek(&mut start).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if start[..length] != PREFACE[..length] {
            return Ok(false);
        }
        if length == PREFACE.len() {
            return Ok(true);
        }
        // What has come already is readable all the time, so there is nothing to wait for but time.
        sleep(PREFACE_PAUSE).await;
    }
}

fn http2_settings(limits: &Limits) -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME)
        .max_concurrent_streams(limits.streams)
        .max_header_list_size(limits.header_bytes)
        .max_pending_accept_reset_streams(quorate_process::connections::ABANDONED_CALLS_MAX)
        .max_local_error_reset_streams(ERROR_RESETS)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT);
    builder
}

fn http1_settings(limits: &Limits) -> http1::Builder {
    let mut builder = http1::Builder::new();
    builder
        .timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_header_size(limits.header_bytes as usize);
    builder
}
