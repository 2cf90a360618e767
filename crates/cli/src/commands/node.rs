//! `quorate node`: one member of a cluster, with all its services.
//!
//! The process stops on SIGTERM or SIGINT, and when its disk fails: a member that cannot write must not acknowledge
//! anything more.

mod config;
mod founding;
mod operation;
mod sagas;
mod security;
mod services;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quorate::storage::OpenError;
use quorate::{FoundingError, Node, NodeError, NodeId, serve_clients_by};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

pub(super) use self::config::NodeConfig;
pub(super) use self::services::Services;
pub(super) use self::services::{FEED, GROUPS, Group, KV, REGISTERS, TRANSACTIONS};
use crate::outcome::Failure;
use crate::runtime::Runtime;
use quorate_checker::Outcome;

/// The time for which a removed member sends its clients on to others.
const FAREWELL: Duration = Duration::from_secs(3);

/// How long requests under way may take once the member stops.
const DRAIN: Duration = Duration::from_secs(3);

/// Options of `quorate node`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct NodeArgs {
    /// The member's configuration, in TOML.
    #[arg(long, value_name = "FILE", required_unless_present = "example_config")]
    config: Option<PathBuf>,

    /// Found the cluster without this member, which has not started yet or has lost its data; repeatable, or with
    /// commas. What only these members have acknowledged is given up. Changes nothing once the cluster is founded.
    #[arg(long, value_name = "ID", value_delimiter = ',', requires = "config")]
    found_without: Vec<u32>,

    /// Join a cluster that exists, once it adds this member: quorate member add. Changes nothing for a member that has its data.
    #[arg(long, requires = "config", conflicts_with = "found_without")]
    join: bool,

    /// Print an example configuration with comments.
    #[arg(long, conflicts_with = "config")]
    example_config: bool,
}

const HELP: &str = "\
Prints one line to standard error when it accepts clients. The first start of a cluster needs all of its members: one
that waits for others names them. A member whose data directory is lost cannot take its place again with an empty one,
and ends with status 4.

Members and clients speak plain text unless the configuration has [tls.peers] and [tls.clients]; certificates may be
replaced while the member runs. Behind NAT or in a container, listen_peer and listen_client say where it listens.

SIGTERM or SIGINT stop it in good order; a second one at once. Exit status 74 means that the disk failed: what was acknowledged is safe on the other members.

Examples:
  quorate node --example-config > node1.toml
  quorate node --config node1.toml";

/// Advice for an incomplete data directory.
const INCOMPLETE: &str = "Move the directory away and recover its data from the other members: quorate member \
     restore. Do not use an older copy of it: that lacks later votes and writes, and can lose data";

impl NodeArgs {
    /// Runs the member until it is stopped.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let Some(path) = self.config else {
            let written = io::stdout().write_all(config::EXAMPLE.as_bytes());
            written.map_err(Failure::local("writing to standard output"))?;
            return Ok(Outcome::Holds);
        };
        let config = NodeConfig::read(&path)?;
        let without = self.found_without.into_iter().map(NodeId).collect();
        // One thread for network and protocol by default: handing work between threads costs more CPU than it saves
        // time. The record log has a thread of its own in any case.
        Runtime::with_threads(config.threads)?.block_on(serve(config, without, self.join))
    }
}

async fn serve(config: NodeConfig, without: Vec<NodeId>, joins: bool) -> Result<Outcome, Failure> {
    let mut signals = Signals::new().map_err(Failure::local("listening to signals"))?;
    // First, so that a port that is taken is known before anything is written.
    let listen_client = config.listen_client.as_ref();
    let address = listen_client.unwrap_or(&config.client_address);
    let listener = TcpListener::bind(address)
        .await
        .map_err(Failure::local(format!(
            "listening for clients on {address}"
        )))?;
    let operation = match &config.metrics {
        None => None,
        Some(address) => Some(TcpListener::bind(address).await.map_err(Failure::local(
            format!("listening for monitoring on {address}"),
        ))?),
    };
    let (cluster, data) = (config.node.cluster.clone(), config.node.data.clone());
    let (mut network, tls) = (config.network()?, config.security.clients()?);
    network.joins = joins;
    let mut certificates: Vec<_> = tls.iter().map(|tls| ("clients", tls.clone())).collect();
    certificates.extend(network.tls.iter().map(|peers| ("peers", peers.tls.clone())));
    let worker = match &config.sagas {
        Some(sagas) => {
            let endpoints = config
                .node
                .members
                .values()
                .map(|member| member.client.clone());
            Some(sagas.worker(endpoints.collect())?)
        }
        None => None,
    };
    let node = Node::open_in(config.node.clone(), network).await;
    let node = node.map_err(refusal)?;
    let clients_at = listener.local_addr().ok();
    if let Some(warning) = config.security.warning(node.listens_on(), clients_at) {
        tracing::warn!("{warning}");
    }
    if let Some(bytes) = config.memory_bytes {
        node.limit_memory(bytes);
    }
    let services = Arc::new(Services::start(&node, &config)?);
    let routes = services.routes();
    node.found_without(without);
    node.connect();
    if let Some(listener) = operation {
        let routes = operation::router(services.clone(), certificates);
        // Health and metrics are served until the process ends, also while the member stops.
        tokio::spawn(quorate_collector::serve_http(listener, None, routes));
    }

    let (stop, stopped) = oneshot::channel::<()>();
    let mut served = tokio::spawn(serve_clients_by(routes, listener, tls, async {
        // An error means the same: whoever could say so is gone.
        let _ = stopped.await;
    }));
    let (stop_worker, worker_stopped) = oneshot::channel::<()>();
    let working = tokio::spawn(async move {
        if let Some(worker) = worker
            && let Err(failure) = worker.run(worker_stopped).await
        {
            tracing::error!("this member runs no more sagas: {failure}");
        }
    });
    let member = node.id().0;
    eprintln!(
        "quorate: member {member} of cluster {cluster} is ready: clients at {}, peers at {}, data in {}",
        place(&config.client_address, config.listen_client.as_deref()),
        place(&config.peer_address, config.listen_peer.as_deref()),
        data.display()
    );

    tokio::select! {
        () = signals.next() => {}
        error = founding::refused(&node) => match error {
            // Nothing is wrong, and nobody should start it again.
            FoundingError::Removed { .. } => {
                eprintln!("quorate: {error}. {}", founding::remedy(&error));
                // Clients that know only members that have left learn of one that is there.
                let _ = timeout(FAREWELL, signals.next()).await;
            }
            error => return Err(Failure::fault(format!("{error}. {}", founding::remedy(&error)))),
        },
        name = services.stopped() => {
            return Err(Failure::fault(format!("the {name} has stopped because of a fault")));
        }
        ended = &mut served => {
            let why = ended.map_or_else(|error| error.to_string(), |ended| format!("{ended:?}"));
            return Err(Failure::fault(format!("clients can no longer connect: {why}")));
        }
    }
    let orderly = async {
        // The worker closes its session while the member still serves. A task that has panicked has said so.
        drop(stop_worker);
        let _ = working.await;
        // Then the groups: requests that wait for them are then answered, and streams end. A failure of
        // the disk has been reported where it happened, and ends the process.
        let _ = node.shutdown().await;
        let _ = stop.send(());
        // Clients that keep their connection open do not keep the member.
        let _ = timeout(DRAIN, served).await;
    };
    tokio::select! {
        () = orderly => eprintln!("quorate: member {member} has stopped"),
        () = signals.next() => eprintln!("quorate: member {member} stops at once"),
    }
    Ok(Outcome::Holds)
}

/// The address at which a member is reached, and the one at which it listens if that is another.
fn place(reached: &str, listens: Option<&str>) -> String {
    match listens {
        Some(listens) if listens != reached => format!("{reached} (listening on {listens})"),
        _ => reached.to_owned(),
    }
}

fn refusal(error: NodeError) -> Failure {
    match error {
        NodeError::NotAMember(_) | NodeError::SameAddress(..) => Failure::usage(error.to_string()),
        NodeError::Listen { address, source } => {
            Failure::local(format!("listening for peers on {address}"))(source)
        }
        NodeError::Log(OpenError::Damaged { .. }) => {
            Failure::fault(format!("{error}. {INCOMPLETE}"))
        }
        NodeError::Log(OpenError::Identity { .. }) => Failure::usage(error.to_string()),
        NodeError::Log(_) => Failure::fault(error.to_string()),
    }
}

/// The signals that ask a process to stop.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    pub(super) async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
