//! Accepting connections within the limit on open files.
//!
//! The operating system gives a new connection the lowest free descriptor number, so that number is a lower bound on
//! the descriptors in use. A connection whose number is too high is refused. This one rule covers all ports of a
//! process together, and needs no shared counter.

use std::future::poll_fn;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Sleep, sleep};

use crate::descriptors::{Callers, connection_limit};

/// An HTTP/2 connection is closed when its client has cancelled this many calls that the server has not seen yet. More are an
/// attack (CVE-2023-44487). The default of 20 is reached when a few calls time out while the server stalls.
pub const ABANDONED_CALLS_MAX: usize = 2048;

/// The pause after a failed accept. Without a free descriptor, the next one would fail again at once.
const PAUSE: Duration = Duration::from_millis(200);

/// The shortest time between two warnings of one port.
const WARN_EVERY: Duration = Duration::from_secs(5);

/// The refusal for a port that speaks HTTP in plain text.
pub const HTTP_BUSY: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close\r\n\
    content-length: 21\r\n\r\ntoo many connections\n";

/// A listening port that refuses connections before the process runs out of descriptors.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    /// Connections with this descriptor number or a higher one are refused.
    limit: u64,
    refusal: Vec<u8>,
    is_nearly_full: bool,
    pause: Option<Pin<Box<Sleep>>>,
    /// The last refused connection stays open until the next one, so that its client can read the refusal.
    refused: Option<std::net::TcpStream>,
    warned: Option<Instant>,
}

impl Listener {
    /// Limits the connections of `listener`. A refused connection is sent `refusal`, which should be in the port's
    /// protocol.
    pub fn new(listener: TcpListener, callers: Callers, refusal: &[u8]) -> Self {
        Listener {
            listener,
            limit: connection_limit(callers),
            refusal: refusal.to_vec(),
            is_nearly_full: false,
            pause: None,
            refused: None,
            warned: None,
        }
    }

    /// Replaces the bytes that a refused connection is sent.
    pub fn set_refusal(&mut self, refusal: &[u8]) {
        self.refusal = refusal.to_vec();
    }

    /// Returns the next connection within the limit, with `TCP_NODELAY` set. Errors are logged and retried.
    pub async fn accept(&mut self) -> TcpStream {
        poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// The polling form of [`Listener::accept`].
    pub fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<TcpStream> {
        loop {
            if let Some(pause) = &mut self.pause {
                ready!(pause.as_mut().poll(cx));
                self.pause = None;
            }
            match ready!(self.listener.poll_accept(cx)) {
                Ok((stream, _)) if stream.as_raw_fd() as u64 >= self.limit => self.refuse(stream),
                Ok((stream, _)) => {
                    self.warn_if_nearly_full(stream.as_raw_fd() as u64);
                    // Without TCP_NODELAY a small frame waits 40 ms for the acknowledgement of the previous one. An
                    // error means that the connection has already ended.
                    let _ = stream.set_nodelay(true);
                    return Poll::Ready(stream);
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.refused = None;
                    self.pause = Some(Box::pin(sleep(PAUSE)));
                    self.warn(&format!("connections cannot be accepted: {error}"));
                }
            }
        }
    }

    /// Refuses a connection that was accepted, for a port that has a lower limit of its own.
    pub(crate) fn send_refusal(&mut self, stream: TcpStream, warning: &str) {
        // tokio's `try_write` does nothing until the runtime has polled the new socket, so write to it directly.
        self.refused = stream.into_std().ok();
        if let Some(stream) = &mut self.refused {
            // The send buffer of a new connection is empty, so an error means that the client has gone.
            let _ = stream.write_all(&self.refusal);
        }
        self.warn(warning);
    }

    fn refuse(&mut self, stream: TcpStream) {
        self.send_refusal(
            stream,
            "too many connections: new ones are refused until others end (the limit on open files allows no more)",
        );
    }

    fn warn_if_nearly_full(&mut self, descriptor: u64) {
        let before = self.is_nearly_full;
        self.is_nearly_full = is_nearly_full(before, descriptor, self.limit);
        if self.is_nearly_full && !before {
            self.warn(
                "connections use three quarters of the open files that they may: raise the limit on open files \
                 before new ones are refused",
            );
        }
    }

    fn warn(&mut self, warning: &str) {
        let now = Instant::now();
        if self.warned.is_none_or(|then| now > then + WARN_EVERY) {
            self.warned = Some(now);
            let address = self.listener.local_addr();
            let address = address.map_or_else(|error| error.to_string(), |own| own.to_string());
            tracing::warn!(address, limit = self.limit, "{warning}");
        }
    }
}

/// A port is nearly full from three quarters of its limit until it is below half again.
fn is_nearly_full(before: bool, descriptor: u64, limit: u64) -> bool {
    descriptor >= if before { limit / 2 } else { limit / 4 * 3 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task;
    use tokio::io::AsyncReadExt;

    #[test]
    fn a_port_is_nearly_full_until_half_of_its_descriptors_are_free() {
        let mut before = false;
        let seen = [74, 75, 60, 50, 49, 60, 75].map(|descriptor| {
            before = is_nearly_full(before, descriptor, 100);
            before
        });
        assert_eq!(seen, [false, true, true, true, false, false, true]);
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_receives_the_refusal() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut listener = Listener::new(listener, Callers::Clients, b"busy");
        listener.limit = 0;
        let accepting = task::spawn(async move { listener.accept().await });

        let mut refused = TcpStream::connect(address).await.unwrap();
        let mut received = [0; 4];
        refused.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"busy");
        assert!(!accepting.is_finished(), "the connection was accepted");
    }
}
