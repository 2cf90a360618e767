//! The port for queries by TLS.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::serve::Listener;
use quorate_tls::{Tls, TlsStream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Handshakes at the same time; more connections wait.
const HANDSHAKES_MAX: usize = 256;

/// Pause after a failed accept. Out of file descriptors, it fails again at once until a connection ends.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Secured = (TlsStream<TcpStream>, SocketAddr);

/// A listener whose connections are those of TLS. A slow handshake holds up no other one.
pub(crate) struct SecuredListener {
    listener: TcpListener,
    tls: Tls,
    handshakes: JoinSet<Option<Secured>>,
}

impl SecuredListener {
    pub(crate) fn new(listener: TcpListener, tls: Tls) -> Self {
        SecuredListener {
            listener,
            tls,
            handshakes: JoinSet::new(),
        }
    }

    async fn begin(&mut self, accepted: io::Result<(TcpStream, SocketAddr)>) {
        match accepted {
            Ok((stream, address)) => {
                // Without it small answers wait for the acknowledgement of earlier ones.
                let _ = stream.set_nodelay(true);
                let tls = self.tls.clone();
                self.handshakes.spawn(async move {
                    let stream = tls.accept_http(stream).await?;
                    Some((stream, address))
                });
            }
            Err(error) => {
                tracing::warn!("a connection cannot be accepted: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Listener for SecuredListener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Secured {
        loop {
            let has_room = self.handshakes.len() < HANDSHAKES_MAX;
            tokio::select! {
                Some(done) = self.handshakes.join_next() => {
                    if let Ok(Some(secured)) = done {
                        return secured;
                    }
                }
                accepted = self.listener.accept(), if has_room => self.begin(accepted).await,
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}
