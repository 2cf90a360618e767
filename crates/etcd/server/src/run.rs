//! The life of a member: it opens its ports and its data, waits until it has caught up, serves, and shuts down.

use crate::config::{Config, Url};
use crate::disk::Disk;
use crate::identity::{self, Identity};
use crate::server::{Phase, Server};
use crate::{Fatal, api, chores};
use quorate::stored::{StoreOptions, StoredReplica};
use quorate::{GroupId, MembershipStatus, Network, Node, NotReady, process, transport};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb;
use std::io::{IsTerminal, stderr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tracing_subscriber::EnvFilter;

/// The time for calls in flight to finish at a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(100);

/// `QUORATE_LOG` overrides the level with a full `tracing` filter.
pub(crate) fn start_logging(level: &str) -> Result<(), Fatal> {
    let filter = match level {
        "debug" | "info" => format!("warn,quorate={level}"),
        "warn" | "error" => level.to_owned(),
        "panic" | "fatal" => "error".to_owned(),
        _ => return Err("--log-level must be debug, info, warn or error".into()),
    };
    let filter = EnvFilter::try_new(std::env::var("QUORATE_LOG").unwrap_or(filter))?;
    let logger = tracing_subscriber::fmt().with_env_filter(filter);
    (logger.with_writer(stderr).with_ansi(stderr().is_terminal())).try_init()
}

pub(crate) async fn serve(config: Config) -> Result<(), Fatal> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    process::raise_open_files_limit();
    let _lock = identity::lock_directory(&config.data)?;
    let clients = bind(&config.listen_clients).await?;
    let monitors = bind(&config.listen_metrics).await?;
    let (server, identity) = open(config).await?;

    let mut ports = JoinSet::new();
    listen(&mut ports, &server, monitors, api::monitoring(&server));
    let serving = async {
        // A restarted member may be behind what it has answered before. Connections wait until it has caught up.
        catch_up(&server).await?;
        identity.save(&server.config.data)?;
        server.phase.send_replace(Phase::Serving);
        listen(&mut ports, &server, clients, api::routes(&server));
        let urls: Vec<_> = (server.config.listen_clients.iter().map(Url::to_string)).collect();
        tracing::info!("ready to serve client requests at {}", urls.join(", "));
        process::notify_ready();
        tokio::join!(chores::run(&server), follow_leader(&server));
        Ok::<(), Fatal>(())
    };
    let result = tokio::select! {
        result = serving => result,
        failure = failure(&server) => Err(failure),
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    };
    tracing::info!("stopping");
    server.phase.send_replace(Phase::Stopping);
    if timeout(DRAIN_TIMEOUT, ports.join_all()).await.is_err() {
        tracing::info!("closing the connections of clients that have not finished");
    }
    let closed = server.replica.node().clone().shutdown().await;
    result.and(closed.map_err(Fatal::from))
}

async fn bind(urls: &[Url]) -> Result<Vec<(TcpListener, bool)>, Fatal> {
    let mut listeners = Vec::new();
    for url in urls {
        let listener = process::bind(&url.address).await;
        let listener = listener.map_err(|why| format!("cannot listen on {url}: {why}"))?;
        listeners.push((listener, url.is_https));
    }
    Ok(listeners)
}

/// Opens the store and the node, starts the replica, and connects to the other members.
async fn open(config: Config) -> Result<(Server, Identity), Fatal> {
    let dir = &config.data;
    let unreadable = |why| format!("cannot open the store in {}: {why}", dir.display());
    let disk = Disk::open(dir).map_err(unreadable)?;
    let identity = Identity::find(&config, disk.origin()?).await?;

    let (options, summary) = (identity.node_options(dir), *disk.shared.summary.lock());
    tracing::info!(
        "quorate-etcd {} starts {} as member {} on {}, which has {} keys at revision {}",
        env!("CARGO_PKG_VERSION"),
        config.name,
        options.id.0,
        dir.display(),
        summary.keys,
        summary.revision,
    );

    let mut network = Network::new();
    network.listen = Some(config.listen_peers.address.clone());
    network.tls = config.peer_tls.clone();
    network.joins = identity.joins;
    let node = Node::open_in(options, network).await?;
    if identity.joins {
        // Once this member has a vote, the others may be unable to answer its question without it.
        identity.save(dir)?;
    }

    let mut options = StoreOptions::default();
    options.tuning = config.tuning.clone();
    options.max_wait = config.request_timeout();
    options.max_reads = 32;
    // The log is kept in memory too.
    options.log_bytes = 16 << 20;
    options.log_bytes_max = 512 << 20;
    let shared = disk.shared.clone();
    let (watches, inputs) = mpsc::unbounded_channel();
    let server = Server {
        replica: StoredReplica::start(&node, GroupId(1), options, disk)?,
        config: Arc::new(config),
        shared,
        watches,
        phase: watch::Sender::new(Phase::Starting),
        counters: Arc::default(),
        leader_channel: Arc::default(),
    };
    tokio::spawn(api::watch::dispatch(server.clone(), inputs));
    node.connect_with(api::for_peers(&server));
    Ok((server, identity))
}

/// Serves gRPC and HTTP/1.1 on each listener until the member stops.
fn listen(
    ports: &mut JoinSet<()>,
    server: &Server,
    listeners: Vec<(TcpListener, bool)>,
    routes: Routes,
) {
    for (listener, is_https) in listeners {
        let mut builder = transport::server_for_clients().accept_http1(true);
        let router = builder.add_routes(routes.clone());
        let (tls, server) = (server.config.client_tls.clone(), server.clone());
        ports.spawn(async move {
            let (incoming, tls) = (transport::incoming(listener), tls.filter(|_| is_https));
            let stop = async { drop(server.interruption(false).await) };
            if let Err(error) = transport::serve(router, incoming, tls, stop).await {
                tracing::error!(%error, "clients cannot connect any more");
            }
        });
    }
}

/// Waits until the member is ready, and publishes its name and URLs.
async fn catch_up(server: &Server) -> Result<(), Fatal> {
    let (config, node) = (&server.config, server.replica.node());
    node.start_probes();
    let own = pb::Member {
        id: server.id(),
        name: config.name.clone(),
        peer_urls: vec![api::cluster::url(
            config,
            &node.options().members[&node.id()],
        )],
        client_urls: (config.advertise_clients.iter().map(Url::to_string)).collect(),
        is_learner: false,
    };
    loop {
        match server.replica.ready(Duration::from_secs(5)).await {
            Ok(()) if server.apply(Kind::Publish(own.clone())).await.is_ok() => return Ok(()),
            Ok(()) => {}
            // `failure` reports these.
            Err(NotReady::Refused(_) | NotReady::Stopped | NotReady::StoreFailed(_)) => {}
            Err(why @ NotReady::NoLeader { .. }) => {
                let advice = "If the majority is lost for good, stop this member and run `quorate-etcd save`";
                tracing::warn!("not ready yet: {why}. {advice}");
            }
            Err(why) => tracing::warn!("not ready yet: {why}"),
        }
        sleep(POLL).await;
    }
}

/// Returns the reason why the member cannot continue, once there is one.
async fn failure(server: &Server) -> Fatal {
    let node = server.replica.node();
    let mut membership = node.membership_status();
    let refused = async {
        let is_refused = |it: &MembershipStatus| matches!(it, MembershipStatus::Refused(_));
        (membership.wait_for(is_refused).await).map(|status| status.to_string())
    };
    let advice = "To replace a member, run `etcdctl member remove` and `etcdctl member add`, and start it with an \
                  empty data directory and --initial-cluster-state=existing";
    tokio::select! {
        Ok(why) = refused => format!("{why}. {advice}").into(),
        loss = node.data_loss() => format!("{loss}. {advice}").into(),
        () = server.replica.stopped() => {
            let fault = server.replica.store_status().fault;
            fault.unwrap_or_else(|| "the replica has stopped".to_owned()).into()
        }
    }
}

/// Counts the changes of the leader and the time without one. After a long time, the streams that require one end.
async fn follow_leader(server: &Server) {
    let (mut last_seen, mut last_term) = (Instant::now(), None);
    loop {
        let status = server.replica.status();
        if status.leader.is_some() {
            last_seen = Instant::now();
            let is_new = last_term.replace(status.term) != Some(status.term);
            server.counters.lock().leader_changes += u64::from(is_new);
        } else {
            *server.shared.outages.lock() += POLL;
        }
        let phase = match last_seen.elapsed() > 3 * server.config.election_timeout {
            true => Phase::Leaderless,
            false => Phase::Serving,
        };
        (server.phase).send_if_modified(|old| std::mem::replace(old, phase) != phase);
        sleep(POLL).await;
    }
}
