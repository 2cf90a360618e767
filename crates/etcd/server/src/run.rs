//! The life of a member: it opens its ports and its data, waits until it has caught up, serves, and shuts down.

use crate::api::{self, Grpc, Port};
use crate::config::Config;
use crate::disk::Disk;
use crate::identity::{self, Identity};
use crate::ids::GROUP;
use crate::ports::{self, Listener};
use crate::role::Role;
use crate::server::{Phase, Queues, READS_MAX, Server, probes, renewals, watches};
use crate::url::Url;
use crate::{Fatal, chores, refounding};
use quorate::node::{FoundingError, MembershipStatus, Network, NodeError};
use quorate::protocol::storage::OpenError;
use quorate::protocol::transport;
use quorate::replica::NotReady;
use quorate::stored::{StoreOptions, StoredObserver, StoredReplica};
use quorate::task::{self, Tasks};
use quorate::{Node, process};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::pb;
use quorate_process::log;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tracing_subscriber::EnvFilter;

/// The time for calls in flight to finish at a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(100);

/// `QUORATE_LOG` overrides the level with a full `tracing` filter.
pub(crate) fn start_logging(level: &str, spans: Option<log::SpanLayer>) -> Result<(), Fatal> {
    let level = level.to_lowercase();
    let filter = match level.as_str() {
        "debug" | "info" => format!("warn,quorate={level}"),
        "warn" | "error" => level,
        "dpanic" | "panic" | "fatal" => "error".to_owned(),
        _ => return Err("--log-level must be debug, info, warn or error".into()),
    };
    let filter = EnvFilter::try_new(std::env::var("QUORATE_LOG").unwrap_or(filter))?;
    log::start_queue();
    log::init_tracing(filter, spans)
}

/// The ports of the client URLs, the HTTP URLs and the metrics URLs.
type Listeners = [Vec<Listener>; 3];

pub(crate) async fn serve(config: Config) -> Result<(), Fatal> {
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let mut stop = pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    process::raise_open_files_limit();
    identity::check_not_of_etcd(&config.data)?;
    let (_lock, config) = (identity::lock_directory(&config.data)?, Arc::new(config));
    let listeners = [
        ports::bind(&config.listen_clients).await?,
        ports::bind(&config.listen_http).await?,
        ports::bind(&config.listen_metrics).await?,
    ];
    let tasks = Tasks::default();
    for url in &config.listen_peers[1..] {
        let listener = process::bind(&url.address).await;
        let listener = listener.map_err(|why| format!("cannot listen on {url}: {why}"))?;
        tasks.spawn(
            "peer relay",
            ports::relay(listener, config.listen_peers[0].address.clone()),
        );
    }
    if let Some(tls) = config.client_tls.clone() {
        tasks.spawn("client certificates", async move { tls.watch().await });
    }
    // A member must also start on a full disk.
    if let Err(error) = identity::guard_against_etcd(&config.data) {
        tracing::warn!("{error}");
    }
    refounding::run(&config.data, config.forces_new_cluster)?;
    let mut is_promoted = false;
    loop {
        let ports = tasks.sibling();
        let opened = tokio::select! {
            opened = open(&config, is_promoted, &ports) => opened?,
            failure = tasks.failed() => return Err(failure.into()),
            // A repair may be blocking a thread, for which the runtime would wait. A start can be interrupted at any point.
            () = &mut stop => {
                log::flush();
                std::process::exit(0)
            }
        };
        is_promoted = live(opened, &listeners, ports, stop.as_mut()).await?;
        if !is_promoted {
            return Ok(());
        }
    }
}

/// Serves until the member stops or fails. Returns true if it is a learner that must start again as a voter.
async fn live(
    (server, queues, identity): (Server, Queues, Identity),
    listeners: &Listeners,
    ports: Tasks,
    stop: Pin<&mut impl Future<Output = ()>>,
) -> Result<bool, Fatal> {
    let (tasks, services) = (ports.sibling(), Port::all(&server));
    let [first, second, third, fourth] = [(); 4].map(|()| server.clone());
    tasks.spawn("watches", async move {
        watches::run(&first, queues.watches).await
    });
    tasks.spawn("lease renewals", async move {
        renewals::run(&second, queues.renewals).await
    });
    tasks.spawn("health tracking", async move {
        probes::keep_track(&third).await
    });
    tasks.spawn("health probes", async move {
        probes::keep_probing(&fourth).await
    });
    let listen = |kind: usize| {
        for listener in &listeners[kind] {
            ports.spawn("client port", listener.serve(&server, &services[kind])?);
        }
        Ok::<(), Fatal>(())
    };
    let serving = async {
        listen(2)?;
        // A restarted member may be behind what it has answered before. Connections wait until it has caught up.
        catch_up(&server).await?;
        refounding::forget_announced_members(&server).await?;
        identity.save(&server.config.data)?;
        server.phase.send_replace(Phase::Serving);
        listen(0).and_then(|()| listen(1))?;
        let urls: Vec<_> = (server.config.listen_clients.iter().map(Url::to_string)).collect();
        tracing::info!("ready to serve client requests at {}", urls.join(", "));
        process::notify_ready();
        tokio::join!(chores::run(&server), follow_leader(&server));
        Ok(false)
    };
    let result = tokio::select! {
        result = serving => result,
        failure = tasks.failed() => Err(failure.into()),
        failure = server.role.tasks().failed() => Err(failure.into()),
        failure = failure(&server) => Err(failure),
        () = server.promotion.notified() => Ok(true),
        () = stop => Ok(false),
    };
    match result {
        Ok(true) => tracing::info!("this learner is promoted, and starts again as a voter"),
        _ => tracing::info!("stopping"),
    }
    server.phase.send_replace(Phase::Stopping);
    if timeout(DRAIN_TIMEOUT, ports.finished()).await.is_err() {
        tracing::info!("closing the connections of clients that have not finished");
    }
    ports.stop().await;
    tasks.stop().await;
    let closed = match &server.role {
        Role::Voter(replica) => replica.node().clone().shutdown().await,
        Role::Learner(observer) => {
            observer.clone().shutdown().await;
            Ok(())
        }
    };
    let is_promoted = result?;
    Ok(closed.map(|()| is_promoted)?)
}

/// Opens the store, starts the replica or the observer, and opens the peer port.
async fn open(
    config: &Arc<Config>,
    is_promoted: bool,
    ports: &Tasks,
) -> Result<(Server, Queues, Identity), Fatal> {
    let dir = &config.data;
    let unreadable = |why| format!("cannot open the store in {}: {why}", dir.display());
    let disk = Disk::open(dir).map_err(unreadable)?;
    let mut identity = Identity::find(config, &disk).await?;
    identity.is_learner &= !is_promoted;
    let (shared, state) = (disk.shared.clone(), disk.shared.state.lock().clone());
    tracing::info!(
        "quorate-etcd {} starts {} as member {} on {}, which has {} keys at revision {}",
        env!("CARGO_PKG_VERSION"),
        config.name,
        identity.id().0,
        dir.display(),
        state.summary.keys,
        state.summary.revision,
    );
    let (peer_port, address) = (Arc::new(OnceLock::new()), &config.listen_peers[0].address);
    let routes = api::for_peers(peer_port.clone());
    let start = |role| {
        let (server, queues) = Server::new(role, identity.id(), config.clone(), shared);
        server.follow_moves(&state.members);
        peer_port.get_or_init(|| Grpc::for_peers(&server));
        (server, queues)
    };

    if identity.is_learner {
        identity.save(dir)?;
        let listener = process::bind(address).await;
        let incoming = transport::incoming_peers(
            listener.map_err(|why| format!("cannot listen on {address}: {why}"))?,
        );
        let mut options = identity.observer_options(&state.members);
        options.tls = config.peer_tls.clone();
        let observer =
            StoredObserver::start(options, store_options(config), disk, dir.join("images"))?;
        let (server, queues) = start(Role::Learner(observer));
        let (router, handle) = (transport::server().add_routes(routes), server.clone());
        ports.spawn("peer port", async move {
            let tls = handle.config.peer_tls.as_ref().map(|it| it.tls.clone());
            let stop = handle.stopping();
            if let Err(error) = transport::serve(router, incoming, tls, stop).await {
                tracing::error!(%error, "peers cannot connect any more");
            }
        });
        return Ok((server, queues, identity));
    }

    let mut network = Network::new();
    // As for etcd, a peer URL with `http://` is the operator's choice of plain text.
    network.plain_text = true;
    (network.listen, network.tls, network.joins) = (
        Some(address.clone()),
        config.peer_tls.clone(),
        identity.joins,
    );
    let node = Node::open_in(identity.node_options(dir, &state.members), network).await;
    let node = node.map_err(|why| match why {
        NodeError::Log(OpenError::Identity { .. }) if !dir.join(identity::FILE).exists() => {
            format!("{why}. If the first start had wrong flags, begin again with a new directory")
                .into()
        }
        _ => Fatal::from(why),
    })?;
    identity.suggest_addresses(config, &state.members, &node);
    if let Some(why) = disk.shared.damage().filter(|_| node.members().len() == 1) {
        let advice = "No other member can repair it: restore a snapshot";
        return Err(format!(
            "cannot open the store in {}: {why}. {advice}",
            dir.display()
        )
        .into());
    }
    if identity.joins {
        // Once this member has a vote, the others may be unable to answer its question without it.
        identity.save(dir)?;
    }
    // The store of a promoted learner is accepted only by a node that knows its cluster.
    let has_learned = identity.joins && node.cluster_id().is_none() && !state.members.is_empty();
    if has_learned {
        node.connect_with(routes.clone());
        while node.cluster_id().is_none() {
            node.founded().await?;
            sleep(POLL / 10).await;
        }
    }
    // With a damaged log, this waits for other members. Signals must be handled meanwhile.
    let (own, options) = (node.clone(), store_options(config));
    let replica = task::spawn_blocking(move || StoredReplica::start(&own, GROUP, options, disk));
    let (server, queues) = start(Role::Voter(replica.await??));
    if !has_learned {
        node.connect_with(routes);
    }
    if let Some(tls) = config.client_tls.clone() {
        let id = node.id();
        node.add_findings(Box::new(move || {
            quorate::node::Finding::of_certificates(id, &tls)
        }));
    }
    node.start_probes();
    Ok((server, queues, identity))
}

fn store_options(config: &Config) -> StoreOptions {
    let mut options = StoreOptions::default();
    options.tuning = config.tuning.clone();
    options.max_wait = config.request_timeout();
    options.max_reads = READS_MAX;
    // The log is kept in memory too.
    options.log_bytes = quorate_process::testing::log_bytes().unwrap_or(16 << 20);
    options.log_bytes_max = 512 << 20;
    options
}

/// The command that publishes this member's name and URLs. Its peer URLs change only by `MemberUpdate`.
fn publication(server: &Server) -> Kind {
    let (config, members) = (&server.config, server.state().members);
    let stored = members.iter().find(|it| it.id == server.id());
    let mut own = pb::Member {
        id: server.id(),
        name: config.name.clone(),
        client_urls: (config.advertise_clients.iter().map(Url::to_string)).collect(),
        ..Default::default()
    };
    if server.role.voter().is_none() {
        // This has no effect if the learner was removed meanwhile.
        return Kind::Update(own);
    }
    (own.peer_urls, own.is_moved) = match stored {
        Some(stored) => (stored.peer_urls.clone(), stored.is_moved),
        None => (
            config.advertise_peers.iter().map(Url::to_string).collect(),
            false,
        ),
    };
    Kind::Publish(own)
}

/// Waits until the member is ready, and publishes its name and URLs.
async fn catch_up(server: &Server) -> Result<(), Fatal> {
    const WARN_AFTER: Duration = Duration::from_secs(5);
    loop {
        let ready = match &server.role {
            Role::Voter(replica) => replica.ready(WARN_AFTER).await,
            Role::Learner(observer) => observer.ready(WARN_AFTER).await,
        };
        match ready {
            Ok(()) if is_removed_learner(server) => return Err(REMOVED.into()),
            Ok(()) if !refounding::raise_revision(server).await => {}
            Ok(()) if server.apply(publication(server)).await.is_ok() => break,
            Ok(()) => {}
            // `failure` reports these.
            Err(NotReady::Refused(_) | NotReady::Stopped | NotReady::StoreFailed(_)) => {}
            Err(why @ NotReady::NoLeader { .. }) => {
                let advice = "Check that the others can reach this member's peer URL. If the majority is lost for good, restart with --force-new-cluster, or run `quorate-etcd save`";
                tracing::warn!("not ready yet: {why}. {advice}");
            }
            Err(why) => tracing::warn!("not ready yet: {why}"),
        }
        sleep(POLL).await;
    }
    // A learner needs the cluster's id and leader for its first answer.
    if server.role.voter().is_none() {
        server.probe_peers().await;
    }
    Ok(())
}

const REMOVED: &str = "this learner was removed from the cluster";

/// Meaningful only once the member has caught up.
fn is_removed_learner(server: &Server) -> bool {
    server.role.voter().is_none() && !server.state().members.iter().any(|it| it.id == server.id())
}

/// Returns the reason why the member cannot continue, once there is one.
async fn failure(server: &Server) -> Fatal {
    let fault = || {
        server
            .role
            .store_status()
            .fault
            .unwrap_or_else(|| "the replica has stopped".to_owned())
    };
    let replica = match &server.role {
        Role::Voter(replica) => replica,
        Role::Learner(observer) => loop {
            if timeout(POLL, observer.stopped()).await.is_ok() {
                return fault().into();
            }
            let is_current = *server.phase.borrow() != Phase::Starting
                && observer.store_status().damage.is_none();
            if is_current
                && is_removed_learner(server)
                && observer.ready(POLL).await.is_ok()
                && is_removed_learner(server)
            {
                return REMOVED.into();
            }
        },
    };
    let node = replica.node();
    let mut membership = node.membership_status();
    let refused = async {
        let is_refused = |it: &MembershipStatus| matches!(it, MembershipStatus::Refused(_));
        (membership.wait_for(is_refused).await).map(|status| status.clone())
    };
    let advice = "A member that was just added needs an empty data directory and --initial-cluster-state=existing. \
                  To replace a member, first run `etcdctl member remove` and `etcdctl member add`";
    tokio::select! {
        Ok(why) = refused => format!("{why}. {}", advice_for_copy(&why).unwrap_or(advice)).into(),
        loss = node.data_loss() => format!("{loss}. {advice}").into(),
        () = replica.stopped() => match node.log().shortage() {
            None => fault().into(),
            // fjall does not always report why a write has failed.
            Some(_) => {
                let (fault, free_mib) = (fault(), server.free_bytes() >> 20);
                format!("{fault}. A full disk may be the cause: it has {free_mib} MiB free").into()
            }
        },
    }
}

/// The advice for a refused directory that the operator may want to keep.
fn advice_for_copy(status: &MembershipStatus) -> Option<&'static str> {
    let MembershipStatus::Refused(error) = status else {
        return None;
    };
    Some(match error {
        FoundingError::Duplicate { .. } => {
            "To rehearse a recovery, use `quorate-etcd save` on the copy, and then `quorate-etcd restore`"
        }
        FoundingError::Outdated { .. } => {
            "Start the member with its latest data directory. If that is lost, replace the member: run `etcdctl member remove` \
             and `etcdctl member add`, and start it with an empty directory. If the directories of all members are refused or \
             were put back, keep them, and create the file log/accept-older-copy in each"
        }
        _ => return None,
    })
}

/// Counts the changes of the leader and the time without one. After a long time, the streams that require one end. All
/// streams end while the member is stalled.
async fn follow_leader(server: &Server) {
    let (mut last_seen, mut last_term) = (Instant::now(), None);
    loop {
        if let (Some(_), term) = server.leadership() {
            last_seen = Instant::now();
            let is_new = last_term.replace(term) != Some(term);
            (server.metrics.leader_changes).fetch_add(is_new.into(), Ordering::Relaxed);
        } else {
            *server.shared.outages.lock() += POLL;
        }
        let phase = match server.role.voter().and_then(StoredReplica::stall) {
            Some(_) => Phase::Stalled,
            None if last_seen.elapsed() > 3 * server.config.election_timeout => Phase::Leaderless,
            None => Phase::Serving,
        };
        (server.phase).send_if_modified(|old| std::mem::replace(old, phase) != phase);
        sleep(POLL).await;
    }
}
