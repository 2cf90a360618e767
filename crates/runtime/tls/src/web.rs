//! The server side of HTTPS, for third-party clients. Failures are logged and, where the client can read them, sent to
//! it.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{HANDSHAKE_TIMEOUT, HandshakeError, Tls, TlsStream};

/// The first byte of a TLS connection: a handshake record.
const HANDSHAKE: u8 = 22;

/// The answer to a client that speaks HTTP in plain text.
const PLAIN_TEXT: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    this port speaks TLS: use https://\n";

/// The time that such a client may take to read it.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time between two warnings: clients that fail try again and again.
const WARN_EVERY: Duration = Duration::from_secs(10);

impl Tls {
    /// Performs the TLS handshake on a connection that an HTTP server has accepted. Failures are logged.
    pub async fn accept_http(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let address = stream.peer_addr().ok();
        let accepted = self.handshake(stream).await;
        accepted.map_err(|error| self.report(address, &error)).ok()
    }

    async fn handshake(
        &self,
        mut stream: TcpStream,
    ) -> Result<TlsStream<TcpStream>, HandshakeError> {
        let mut first = [0];
        match timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await {
            Ok(Ok(1)) if first[0] == HANDSHAKE => self.accept(stream).await,
            Ok(Ok(1)) => {
                reject_plain_text(&mut stream).await;
                Err(HandshakeError::PlainText)
            }
            Ok(_) => Err(HandshakeError::Ended),
            Err(_) => Err(HandshakeError::Silent),
        }
    }

    fn report(&self, address: Option<SocketAddr>, error: &HandshakeError) {
        let mut warned = self.0.warned.lock();
        // A port that is only looked at, as by a load balancer, is no failure.
        if *error == HandshakeError::Ended || warned.is_some_and(|then| then.elapsed() < WARN_EVERY)
        {
            tracing::debug!(?address, "connection refused: {error}");
        } else {
            *warned = Some(Instant::now());
            tracing::warn!(?address, "connection refused: {error}");
        }
    }
}

async fn reject_plain_text(stream: &mut TcpStream) {
    let told = async {
        stream.write_all(PLAIN_TEXT).await?;
        stream.shutdown().await?;
        // Closing with unread bytes would cut off what was written.
        copy(stream, &mut sink()).await
    };
    // An error means that the client has gone.
    let _ = timeout(REJECT_TIMEOUT, told).await;
}
