//! Accepted connections: how many there may be, and which are worth their file descriptor.
//!
//! A process has a limited number of descriptors, and the record log and the peers need some: one for each file of
//! the log, one for each connection. So clients are refused before the last descriptors are gone. The
//! operating system gives a new connection the lowest number that is free, so the number tells how many are in use.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Sleep, sleep, timeout};
use tokio_stream::Stream;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Connections cost memory as well, so more are refused even where descriptors have no limit.
const DESCRIPTORS_MAX: u64 = 64 << 10;

/// Descriptors that connections leave to the log and to new connections between members, if there are many.
const RESERVE_MAX: u64 = 128;

/// A connection that has sent nothing for so long is closed. HTTP/2's pings watch it only after its first bytes.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The pause after a failed accept: without descriptors it fails again at once.
const PAUSE: Duration = Duration::from_millis(200);

/// The least time between two warnings.
pub(crate) const WARN_EVERY: Duration = Duration::from_secs(5);

/// The kind of callers that a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Callers {
    /// Clients may not use the reserved file descriptors.
    Clients,
    /// Peers may use half of the reserved file descriptors.
    Peers,
}

/// The connections that a listener accepts, for `serve_with_incoming`.
#[derive(Debug)]
pub struct Incoming {
    listener: TcpListener,
    /// Connections with this descriptor or a higher one are refused.
    limit: u64,
    /// The answer to a connection beyond it.
    refusal: Vec<u8>,
    /// Whether it has been said that few connections are left.
    fills: bool,
    pause: Option<Pin<Box<Sleep>>>,
    /// The connection refused last, open until the next one so that the client can read why.
    refused: Option<TcpStream>,
    warned: Option<Instant>,
}

impl Incoming {
    pub(crate) fn new(listener: TcpListener, callers: Callers) -> Self {
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        Incoming::with_limit(listener, limit(descriptors.current, callers))
    }

    pub(crate) fn with_limit(listener: TcpListener, limit: u64) -> Self {
        Incoming {
            listener,
            limit,
            refusal: goodbye(TOO_MANY),
            fills: false,
            pause: None,
            refused: None,
            warned: None,
        }
    }

    /// Refuses connections in the words of TLS.
    pub(crate) fn by_tls(self) -> Self {
        let refusal = quorate_tls::BUSY.to_vec();
        Incoming { refusal, ..self }
    }

    fn refuse(&mut self, stream: TcpStream) {
        // The send buffer of a new connection is empty: an error means that the client has gone.
        let _ = stream.try_write(&self.refusal);
        self.refused = Some(stream);
        let limit = self.limit;
        self.warn(|address| {
            tracing::warn!(address, limit,
                "too many connections: new ones are refused until others end (the limit on open files allows no more)");
        });
    }

    /// Warns when three quarters of the descriptors are in use, and again once it was less than half.
    fn accepted(&mut self, descriptor: u64) {
        let limit = self.limit;
        let fills = fills(self.fills, descriptor, limit);
        let filled = std::mem::replace(&mut self.fills, fills);
        if fills && !filled {
            self.warn(|address| {
                tracing::warn!(address, limit,
                    "connections use three quarters of the open files that they may: raise the limit on open files before new ones are refused");
            });
        }
    }

    fn warn(&mut self, warning: impl FnOnce(String)) {
        let now = Instant::now();
        if self.warned.is_none_or(|then| now > then + WARN_EVERY) {
            self.warned = Some(now);
            let address = self.listener.local_addr();
            warning(address.map_or_else(|error| error.to_string(), |address| address.to_string()));
        }
    }
}

impl Stream for Incoming {
    type Item = io::Result<Accepted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(cx)) {
                Ok((stream, _)) if stream.as_raw_fd() as u64 >= self.limit => self.refuse(stream),
                Ok((stream, _)) => {
                    self.accepted(stream.as_raw_fd() as u64);
                    // Without TCP_NODELAY a small frame waits for the acknowledgement of the one before it: 40 ms.
                    // An error means that the connection has ended already.
                    let _ = stream.set_nodelay(true);
                    return Poll::Ready(Some(Ok(Accepted::new(stream))));
                }
                // The client has gone: the next one may be there.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.refused = None;
                    self.pause = Some(Box::pin(sleep(PAUSE)));
                    self.warn(|address| {
                        tracing::warn!(address, %error, "connections cannot be accepted");
                    });
                }
            }
        }
    }
}

/// The lowest descriptor that connections may not have, of a process that may have so many.
fn limit(descriptors: Option<u64>, callers: Callers) -> u64 {
    let descriptors = descriptors.unwrap_or(u64::MAX).min(DESCRIPTORS_MAX);
    let reserve = (descriptors / 4).min(RESERVE_MAX);
    match callers {
        Callers::Clients => descriptors - reserve,
        Callers::Peers => descriptors - reserve / 2,
    }
}

/// Whether few descriptors are left now that a connection has got this one.
fn fills(filled: bool, descriptor: u64, limit: u64) -> bool {
    let most = if filled { limit / 2 } else { limit / 4 * 3 };
    descriptor >= most
}

const TOO_MANY: &str = "too many connections to this member";

/// The frames of HTTP/2 for a client that is refused: empty settings, then GOAWAY with the reason, of at most 240 bytes.
pub(crate) fn goodbye(reason: &str) -> Vec<u8> {
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const ENHANCE_YOUR_CALM: u32 = 11;
    let mut bytes = SETTINGS.to_vec();
    bytes.extend([0, 0, 8 + reason.len() as u8, 7, 0, 0, 0, 0, 0]);
    bytes.extend([0; 4]); // no stream was processed
    bytes.extend(ENHANCE_YOUR_CALM.to_be_bytes());
    bytes.extend(reason.bytes());
    bytes
}

/// An accepted connection, which is closed if its first bytes do not arrive in time.
#[derive(Debug)]
pub struct Accepted {
    stream: TcpStream,
    /// Until the first bytes have come.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Accepted {
    fn new(stream: TcpStream) -> Self {
        Accepted {
            stream,
            deadline: Some(Box::pin(sleep(SILENCE_MAX))),
        }
    }

    /// Ends the connection if nothing comes any more.
    pub(crate) fn expect_bytes(&mut self) {
        self.deadline = Some(Box::pin(sleep(SILENCE_MAX)));
    }

    pub(crate) fn peer_address(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// The first byte from the client, which stays to be read; `None` if it has gone.
    pub(crate) async fn first_byte(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let peeked = timeout(SILENCE_MAX, self.stream.peek(&mut byte)).await??;
        Ok((peeked > 0).then_some(byte[0]))
    }
}

impl Connected for Accepted {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = pin!(&mut self.stream).poll_read(cx, buffer);
        if let Some(deadline) = &mut self.deadline {
            if read.is_ready() {
                self.deadline = None;
            } else if deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        pin!(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        pin!(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pin!(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pin!(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use tokio_stream::StreamExt;

    #[test]
    fn connections_leave_descriptors_to_the_log_and_to_peers() {
        assert_eq!(limit(Some(40), Callers::Clients), 30);
        assert_eq!(limit(Some(40), Callers::Peers), 35);
        assert_eq!(limit(Some(65536), Callers::Clients), 65536 - 128);
        assert_eq!(limit(None, Callers::Clients), 65536 - 128);
    }

    #[test]
    fn few_descriptors_are_left_until_half_of_them_are_free() {
        let mut filled = false;
        let mut seen = Vec::new();
        for descriptor in [74, 75, 60, 50, 49, 60, 75] {
            filled = fills(filled, descriptor, 100);
            seen.push(filled);
        }
        assert_eq!(seen, [false, true, true, true, false, false, true]);
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_is_told_why() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = Incoming::with_limit(listener, 0);
        let serving = tokio::spawn(async move { incoming.next().await.is_some() });

        let mut refused = TcpStream::connect(address).await.unwrap();
        let mut told = vec![0; goodbye(TOO_MANY).len()];
        refused.read_exact(&mut told).await.unwrap();
        assert!(told.ends_with(TOO_MANY.as_bytes()));
        assert!(!serving.is_finished(), "it was accepted");
        serving.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut incoming = Incoming::with_limit(listener, u64::MAX);
        let mut accepted = incoming.next().await.unwrap().unwrap();
        let read = accepted.read_u8().await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(silent);
    }
}
