//! The connections of a gRPC port: limited in number, and closed if they stay silent.

use quorate_process::connections::Listener;
use quorate_process::descriptors::Callers;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Sleep, sleep, timeout};
use tokio_stream::Stream;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// A connection that has sent nothing for so long is closed. HTTP/2's pings watch it only after its first bytes.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The connections that a listener accepts, for `serve_with_incoming`.
#[derive(Debug)]
pub struct Incoming(Listener);

impl Incoming {
    pub(crate) fn new(listener: TcpListener, callers: Callers) -> Self {
        Incoming(Listener::new(listener, callers, &goodbye(TOO_MANY)))
    }

    /// Refuses connections with a TLS alert.
    pub(crate) fn by_tls(mut self) -> Self {
        self.0.set_refusal(&quorate_tls::BUSY);
        self
    }
}

impl Stream for Incoming {
    type Item = io::Result<Accepted>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let accepted = self.0.poll_accept(cx);
        accepted.map(|stream| Some(Ok(Accepted::new(stream))))
    }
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

    #[tokio::test(start_paused = true)]
    async fn a_silent_connection_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = TcpStream::connect(listener.local_addr().unwrap()).await;
        let mut incoming = Incoming::new(listener, Callers::Clients);
        let mut accepted = incoming.next().await.unwrap().unwrap();
        let read = accepted.read_u8().await;
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        drop(silent);
    }
}
