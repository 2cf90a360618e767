//! The ports of clients: TCP and Unix sockets, each with TLS, without it, or both.

pub(crate) mod authority;

use crate::Fatal;
use crate::api::Port;
use crate::metrics::Traffic;
use crate::server::Server;
use crate::server::callers::Client;
use crate::url::Url;
use bytes::{Buf, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use quorate::process::{self, Hosts, PageGuard};
use quorate::protocol::transport;
use quorate::protocol::transport::Gathering;
use quorate::protocol::transport::tls::{HandshakeError, common_name};
use quorate::task;
use rustix::net::sockopt;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileTypeExt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::time::{sleep, timeout};
use tonic::transport::server::Connected;

/// A connection that sends nothing is closed after this time.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Pings are rare, so TCP's own probes find the clients whose hosts have vanished. A paused process still answers those.
const TCP_PROBE_EVERY: Duration = Duration::from_secs(30);

/// The shortest time between two warnings about handshakes.
const WARN_EVERY: Duration = Duration::from_secs(5);

/// The first byte of a TLS connection.
const HANDSHAKE: u8 = 22;

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

enum Socket {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

/// An open port. It stays open while a learner becomes a voter, and connections wait meanwhile.
pub(crate) struct Listener {
    socket: Socket,
    takes_plain: bool,
    takes_tls: bool,
}

pub(crate) async fn bind(urls: &[Url]) -> Result<Vec<Listener>, Fatal> {
    let mut listeners = Vec::new();
    for (at, url) in urls.iter().enumerate() {
        let same = || urls.iter().filter(|other| other.is_same_port(url));
        if !urls[..at].iter().any(|earlier| earlier.is_same_port(url)) {
            listeners.push(Listener {
                socket: open(url)
                    .await
                    .map_err(|why| format!("cannot listen on {url}: {why}"))?,
                takes_plain: same().any(|it| !it.is_https),
                takes_tls: same().any(|it| it.is_https),
            });
        }
    }
    Ok(listeners)
}

async fn open(url: &Url) -> io::Result<Socket> {
    if !url.is_unix {
        let listener = process::bind(&url.address).await?.into_std()?;
        // Accepted connections inherit these options.
        sockopt::set_socket_keepalive(&listener, true)?;
        sockopt::set_tcp_keepidle(&listener, TCP_PROBE_EVERY)?;
        sockopt::set_tcp_keepintvl(&listener, TCP_PROBE_EVERY)?;
        return Ok(Socket::Tcp(listener));
    }
    // The socket of an earlier run is in the way. That of a running server is left alone.
    let is_socket = std::fs::metadata(&url.address).is_ok_and(|it| it.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(&url.address).is_err() {
        std::fs::remove_file(&url.address)?;
    }
    Ok(Socket::Unix(UnixListener::bind(&url.address)?.into_std()?))
}

impl Listener {
    fn accepted(&self) -> io::Result<BoxStream<'static, Box<dyn Io>>> {
        let boxed = |io| Box::new(io) as Box<dyn Io>;
        Ok(match &self.socket {
            Socket::Tcp(socket) => {
                let incoming = transport::incoming(TcpListener::from_std(socket.try_clone()?)?);
                incoming
                    .filter_map(move |io| async move { io.ok().map(boxed) })
                    .boxed()
            }
            Socket::Unix(socket) => stream::unfold(
                UnixListener::from_std(socket.try_clone()?)?,
                |socket| async {
                    loop {
                        match socket.accept().await {
                            Ok((io, _)) => return Some((Box::new(io) as Box<dyn Io>, socket)),
                            // The process has no file descriptors left.
                            Err(_) => sleep(Duration::from_millis(100)).await,
                        }
                    }
                },
            )
            .boxed(),
        })
    }

    /// Serves gRPC and HTTP until the member stops.
    pub(crate) fn serve(
        &self,
        server: &Server,
        port: &Port,
    ) -> io::Result<impl Future<Output = ()> + use<>> {
        let (handle, modes, warned) = (
            server.clone(),
            (self.takes_plain, self.takes_tls),
            Arc::default(),
        );
        // The number of handshakes is limited by that of the file descriptors.
        let greetings = self
            .accepted()?
            .map(move |io| task::spawn(greet(handle.clone(), io, modes, Arc::clone(&warned))));
        let connections = (greetings.buffer_unordered(usize::MAX))
            .filter_map(|it| async { it.ok()?.map(Gathering::all_writes).map(io::Result::Ok) });
        let (ping_interval, ping_timeout) = server.config.pings.unzip();
        let builder = transport::server_for_clients()
            .accept_http1(true)
            .http2_keepalive_interval(ping_interval)
            .http2_keepalive_timeout(ping_timeout);
        let (builder, server, mut port) = (
            builder.max_concurrent_streams(server.config.streams_max),
            server.clone(),
            port.clone(),
        );
        if let Socket::Tcp(socket) = &self.socket {
            port.pages = Some(PageGuard::new(socket.local_addr()?, Hosts::Local));
        }
        Ok(async move {
            let stop = server.stopping();
            if let Err(error) = builder
                .serve_with_incoming_shutdown(port, connections.boxed(), stop)
                .await
            {
                tracing::error!(%error, "clients cannot connect any more");
            }
        })
    }
}

/// Waits for the first byte, and leaves it to be read.
async fn peek(io: impl Io + 'static) -> Option<(u8, Box<dyn Io>)> {
    let mut io = BufReader::with_capacity(1, io);
    let first = *timeout(SILENCE_MAX, io.fill_buf())
        .await
        .ok()?
        .ok()?
        .first()?;
    Some((first, Box::new(io)))
}

async fn greet(
    server: Server,
    io: Box<dyn Io>,
    (takes_plain, takes_tls): (bool, bool),
    warned: Arc<Mutex<Option<Instant>>>,
) -> Option<Connection> {
    let refused = |error: HandshakeError| {
        let mut warned = warned.lock();
        // A load balancer that only opens the port is no failure.
        if error != HandshakeError::Ended && warned.is_none_or(|then| then.elapsed() > WARN_EVERY) {
            *warned = Some(Instant::now());
            tracing::warn!("rejected connection on client endpoint: {error}");
        }
    };
    let ((first, mut io), mut client) = (peek(io).await?, Client::default());
    if let Some(tls) = server
        .config
        .client_tls
        .as_ref()
        .filter(|_| takes_tls && first == HANDSHAKE)
    {
        let stream = tls.accept(io).await.map_err(refused).ok()?;
        let certificate = stream
            .get_ref()
            .1
            .peer_certificates()
            .and_then(<[_]>::first);
        client.is_secure = true;
        client.common_name = (certificate.filter(|_| server.config.names_clients))
            .map(|it| common_name(it).unwrap_or_default().into());
        (_, io) = peek(stream).await?;
    } else if !takes_plain {
        refused(HandshakeError::PlainText);
        let answer = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nthis port speaks TLS: use https://\n";
        let explained = async {
            io.write_all(answer).await?;
            io.shutdown().await?;
            // Closing with unread bytes would cut off the answer.
            tokio::io::copy(&mut io, &mut tokio::io::sink()).await
        };
        // An error means that the client has gone.
        let _ = timeout(Duration::from_secs(1), explained).await;
        return None;
    }
    Some(Connection {
        io,
        client,
        traffic: server.metrics.traffic.clone(),
        filter: authority::Filter::default(),
        filtered: BytesMut::new(),
    })
}

/// Passes the connections of a further peer URL on to the node, which has only one port.
pub(crate) async fn relay(listener: TcpListener, node: String) {
    let mut incoming = transport::incoming_peers(listener);
    while let Some(Ok(mut peer)) = incoming.next().await {
        let node = node.clone();
        task::spawn_for_request(async move {
            let mut node = TcpStream::connect(node).await?;
            node.set_nodelay(true)?;
            tokio::io::copy_bidirectional(&mut peer, &mut node).await
        });
    }
}

/// The bytes of a client, within TLS.
struct Connection {
    io: Box<dyn Io>,
    client: Client,
    traffic: Arc<Traffic>,
    filter: authority::Filter,
    filtered: BytesMut,
}

impl Connected for Connection {
    type ConnectInfo = Client;

    fn connect_info(&self) -> Client {
        self.client.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        while this.filtered.is_empty() {
            ready!(Pin::new(&mut this.io).poll_read(cx, buffer))?;
            let read = &buffer.filled()[before..];
            if read.is_empty() {
                break;
            }
            this.traffic
                .received
                .fetch_add(read.len() as u64, Ordering::Relaxed);
            this.filter.feed(read, &mut this.filtered);
            buffer.set_filled(before);
        }
        let length = this.filtered.len().min(buffer.remaining());
        buffer.put_slice(&this.filtered[..length]);
        this.filtered.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        self.traffic
            .sent
            .fetch_add(written as u64, Ordering::Relaxed);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
