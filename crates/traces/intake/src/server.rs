//! The accept loop and graceful shutdown.

use quorate_process::task::SpawnBoxed;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_access::Access;
use quorate_process::connections::{HTTP_BUSY, Listener};
use quorate_process::descriptors::Callers;
use quorate_process::pages::{Hosts, PageGuard};
use quorate_tls::Tls;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::limits::Budget;
use crate::request::Shared;
use crate::{Cors, Limits, Signal, Sink, Stats, connection};

/// The time that a refused client has to read the refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Options of the server.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Resource limits for clients, on all ports together.
    pub limits: Limits,
    /// Web pages that may send spans; none unless given.
    pub cors: Option<Cors>,
    /// TLS that clients must use; `None` for plain text.
    pub tls: Option<Tls>,
    /// The names under which a port on loopback answers, unless it has TLS or access rules.
    pub hosts: Hosts,
    /// The counters to update.
    pub stats: Arc<Stats>,
}

/// An OTLP server: receives spans for a sink on any number of ports, with one set of limits.
pub struct Intake<S> {
    shared: Arc<Shared<S>>,
    connections: Arc<Semaphore>,
}

impl<S> Clone for Intake<S> {
    fn clone(&self) -> Self {
        Intake {
            shared: self.shared.clone(),
            connections: self.connections.clone(),
        }
    }
}

impl<S: Sink> Intake<S> {
    /// Creates a server for `sink`, without serving any port yet.
    pub fn new(sink: Arc<S>, options: Options) -> Self {
        Intake::with_access(sink, options, None)
    }

    /// Like [`Intake::new`]. With `access`, every request except a health check or a CORS preflight needs the role
    /// `send-spans`.
    pub fn with_access(sink: Arc<S>, options: Options, access: Option<Access>) -> Self {
        let connections = options.limits.connections.min(Semaphore::MAX_PERMITS);
        Intake {
            connections: Arc::new(Semaphore::new(connections)),
            shared: Arc::new(Shared {
                sink,
                budget: Budget::new(options.limits.buffered_bytes),
                relay_budget: Budget::new(options.limits.relayed_bytes()),
                waiting_budgets: Signal::ALL
                    .map(|_| Budget::new(options.limits.relayed_bytes() / 2)),
                options,
                access,
            }),
        }
    }

    /// Bytes in memory of requests that have not been answered.
    pub fn buffered_bytes(&self) -> usize {
        self.shared.budget.used()
    }

    /// Serves OTLP over gRPC and over HTTP on the connections of `listener` until `shutdown` is ready; returns when the
    /// requests in flight have ended, after [`Limits::drain_timeout`] at the latest.
    pub async fn serve(self, listener: TcpListener, shutdown: impl Future<Output = ()>) {
        let tls = self.shared.options.tls.as_ref();
        let refusal = tls.map_or(HTTP_BUSY, |_| &quorate_tls::BUSY);
        let is_protected = tls.is_some() || self.shared.access.is_some();
        let hosts = self.shared.options.hosts.or_any_if(is_protected);
        let guard = PageGuard::of_listener(listener.local_addr(), hosts);
        let mut listener = Listener::new(listener, Callers::Clients, refusal);
        let (stop, stopped) = watch::channel(false);
        let mut connections = JoinSet::new();
        let mut shutdown = pin!(shutdown);
        loop {
            let stream = tokio::select! {
                () = shutdown.as_mut() => break,
                stream = listener.accept() => stream,
            };
            while connections.try_join_next().is_some() {}
            let Ok(permit) = self.connections.clone().try_acquire_owned() else {
                connections.spawn_boxed(refuse(stream, refusal));
                continue;
            };
            let (shared, stopped) = (self.shared.clone(), stopped.clone());
            connections.spawn_boxed(async move {
                let stats = shared.options.stats.clone();
                stats.connections.fetch_add(1, Ordering::Relaxed);
                let _open = Counted::new(&stats.open_connections);
                connection::serve(stream, guard, shared, stopped).await;
                drop(permit);
            });
        }
        // New connections are refused from here on.
        drop(listener);
        stop.send_replace(true);
        let drain = async { while connections.join_next().await.is_some() {} };
        let drain_timeout = self.shared.options.limits.drain_timeout;
        if timeout(drain_timeout, drain).await.is_err() {
            tracing::warn!("closing connections with requests in flight");
            connections.shutdown().await;
        }
    }
}

/// Answers a connection beyond [`Limits::connections`].
async fn refuse(mut stream: TcpStream, refusal: &'static [u8]) {
    let answer = async {
        stream.write_all(refusal).await?;
        stream.shutdown().await?;
        // Closing a socket with unread data resets the connection, and the client may then miss the refusal.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    // An error means that the client has gone.
    let _ = timeout(REFUSAL_TIMEOUT, answer).await;
}

/// Adds one to a counter until it is dropped.
struct Counted<'c>(&'c AtomicU64);

impl<'c> Counted<'c> {
    fn new(counter: &'c AtomicU64) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Counted(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
