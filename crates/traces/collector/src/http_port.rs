//! A port for HTTP, in plain text or by TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use quorate_tls::Tls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Handshakes at the same time; more connections wait.
const HANDSHAKES_MAX: usize = 256;

/// Pause after a failed accept. Out of file descriptors, it fails again at once until a connection ends.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type Connection = (Box<dyn Stream>, SocketAddr);

/// Serves `routes`, over TLS if `tls` is set. Future and connections are boxed, so that the server is compiled once.
pub fn serve_http(
    listener: TcpListener,
    tls: Option<Tls>,
    routes: Router,
) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send>> {
    let handshakes = JoinSet::new();
    Box::pin(
        axum::serve(
            Port {
                listener,
                tls,
                handshakes,
            },
            routes,
        )
        .into_future(),
    )
}

/// A listener on which a slow handshake holds up no other one.
struct Port {
    listener: TcpListener,
    tls: Option<Tls>,
    handshakes: JoinSet<Option<Connection>>,
}

impl Port {
    async fn begin(&mut self, accepted: io::Result<(TcpStream, SocketAddr)>) {
        match accepted {
            Ok((stream, address)) => {
                // Without it small answers wait for the acknowledgement of earlier ones.
                let _ = stream.set_nodelay(true);
                let tls = self.tls.clone();
                self.handshakes.spawn(async move {
                    let stream: Box<dyn Stream> = match tls {
                        Some(tls) => Box::new(tls.accept_http(stream).await?),
                        None => Box::new(stream),
                    };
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

impl Listener for Port {
    type Io = Box<dyn Stream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Connection {
        loop {
            let has_room = self.handshakes.len() < HANDSHAKES_MAX;
            tokio::select! {
                Some(done) = self.handshakes.join_next() => {
                    if let Ok(Some(connection)) = done {
                        return connection;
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
