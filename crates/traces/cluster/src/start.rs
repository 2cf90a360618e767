//! Starting and stopping a node: founding a cluster, joining one, and handing over before the process ends.

use crate::call::{Joined, Request};
use crate::directory::{Identity, MEMBER};
use crate::engine::Engine;
use crate::monitor::Stage;
use crate::peers::{CallError, Connection, Peers, decode, encode, peer_tls};
use crate::proto::Envelope;
use crate::proto::node_server::{self, NodeServer};
use crate::recording::Recording;
use crate::traces::Traces;
use crate::{
    Cluster, Collector, Options, Shared, StartError, backfill, blocking, leader, monitor, serve,
    tasks,
};
use quorate::storage::{RecordLog, StorageError};
use quorate::{
    FoundingError, GroupId, MembershipStatus, Network, Node, NodeId, NodeOptions, Replica, Tuning,
};
use quorate_ownership::{Command, Response, Table};
use quorate_trace_store::TraceStore;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt;

/// The Raft group of the table, in the node's own log.
const TABLE: GroupId = GroupId(1);

const FIRST: NodeId = NodeId(1);
const COPIES: u8 = 2;

/// How long a new node tries to reach the cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a node listens for probes before it founds a cluster.
const FOUNDING_DELAY: Duration = Duration::from_secs(1);

/// How long a stopping node waits for others to take its ledgers over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a node can no longer take part.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Ending {
    /// The node was removed from the cluster, as an operator asked.
    #[error("this node was removed from the cluster; its data directory can be deleted")]
    Removed,
    /// The cluster refuses the data directory, or a task has failed.
    #[error("{0}")]
    Failed(String),
}

impl Cluster {
    /// Starts this node with its collector's `log` and `store`. A directory that belongs to no cluster founds or joins
    /// one. The node may not be [ready](Cluster::readiness) yet when this returns.
    ///
    /// # Errors
    ///
    /// See [`StartError`].
    pub async fn start(
        options: Options,
        log: RecordLog,
        store: Arc<dyn TraceStore>,
        collector: Box<dyn Collector>,
    ) -> Result<Cluster, StartError> {
        let address = options.listen.as_ref().unwrap_or(&options.peer);
        let listening = || StartError::io(format!("listening for peers on {address}"));
        let listener = std::net::TcpListener::bind(address).map_err(listening())?;
        listener.set_nonblocking(true).map_err(listening())?;
        let listen = || TcpListener::from_std(listener.try_clone()?);

        let known = Identity::read(&options.dir)?;
        let has_traces = store.figures().traces > 0;
        let traces = Traces::open(&options.dir, store)?;
        let mut identity = match known {
            Some(identity) => check_cluster(&options, identity).await?,
            None => identify(&options, has_traces, listen().map_err(listening())?).await?,
        };
        let id = identity.node;
        let folder = options.event_log.as_deref();
        let recording = folder
            .map(|folder| Recording::create(folder, id))
            .transpose();
        let recording = recording.map_err(StartError::io("creating an event log"))?;
        let opened = blocking(move || Engine::open(id, log, recording)).await;
        let (engine, queue) = opened.map_err(StartError::directory)?;
        let node = open_node(&options, &identity, listen().map_err(listening())?)?;
        identity.note_member(&options.dir)?;
        let replica = Replica::start(&node, TABLE, Tuning::default(), Table::default());
        let detector = node.detect_failures(monitor::DETECTOR);
        let detector = detector.map_err(StartError::directory)?;
        let shared = Arc::new(Shared {
            id,
            collector,
            replica: replica.map_err(StartError::directory)?,
            table: watch::Sender::default(),
            stage: watch::Sender::new(Stage::Starting),
            engine,
            traces,
            peers: Peers::new(node.clone(), &options),
            monitor: Default::default(),
            copying: Default::default(),
            tasks: Default::default(),
            options,
        });
        node.connect_with(serve::routes(&shared));
        let own = || Arc::clone(&shared);
        let mut running = shared.tasks.lock().await;
        running.spawn(follow_table(own()));
        running.spawn(register_start(own()));
        running.spawn(tasks::run(own(), queue));
        running.spawn(monitor::run(own()));
        running.spawn(async move { detector.stopped().await });
        running.spawn(leader::arrange(own()));
        running.spawn(leader::change_members(own()));
        running.spawn(backfill::run(own()));
        drop(running);
        Ok(Cluster(shared))
    }

    /// Returns when this node can no longer take part. It should then be [stopped](Cluster::stop).
    pub async fn ended(&self) -> Ending {
        let shared = &self.0;
        let node = shared.replica.node();
        let mut membership = node.membership_status();
        let refused = async {
            let status = membership.wait_for(|it| matches!(it, MembershipStatus::Refused(_)));
            status.await.map(|status| status.clone())
        };
        let failed = async { shared.tasks.lock().await.join_next().await };
        let remedy = "move the data directory away and start the node with --join";
        tokio::select! {
            status = refused => match status {
                Ok(MembershipStatus::Refused(FoundingError::Removed { .. })) => Ending::Removed,
                Ok(status) => Ending::Failed(format!("{status}; {remedy}")),
                Err(_) => Ending::Failed("the Raft node has stopped".to_owned()),
            },
            () = shared.replica.stopped() => Ending::Failed(format!(
                "the Raft group of the cluster has stopped; if it has lost data, {remedy}"
            )),
            ended = failed => Ending::Failed(format!("a task of the cluster has ended: {ended:?}")),
        }
    }

    /// Has other nodes take over this node's ledgers. Returns `false` if they could not, because too few are up or
    /// 20 seconds have passed. Nothing is lost then: the ledgers are read from their other holders, or after a restart.
    pub async fn hand_over(&self) -> bool {
        let shared = &self.0;
        let was_running = *shared.stage.borrow() == Stage::Running;
        if was_running {
            shared.set_stage(Stage::Stopping);
        }
        let begun = Instant::now();
        loop {
            let table = shared.table();
            let mut ledgers = table.view().ledgers.values();
            if !ledgers.any(|ledger| ledger.holders.contains(&shared.id)) {
                return true;
            }
            let members = || table.members().keys();
            let fit = members().filter(|it| shared.monitor.is_fit(**it)).count();
            let reachable = members().filter(|it| shared.monitor.is_reachable(**it));
            let has_majority = reachable.count() >= quorate::majority(members().len());
            let is_possible = was_running && has_majority && fit >= table.copies().into();
            if !is_possible || begun.elapsed() > HAND_OVER_TIMEOUT {
                return false;
            }
            sleep(RETRY_PAUSE / 4).await;
        }
    }

    /// Stops all tasks and closes the Raft node. All ledgers of this node are closed.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub async fn stop(&self) -> Result<(), StorageError> {
        self.0.engine.stop();
        self.0.tasks.lock().await.shutdown().await;
        self.0.replica.node().clone().shutdown().await
    }
}

/// Gives a directory that belongs to no cluster its identity.
async fn identify(
    options: &Options,
    has_traces: bool,
    listener: TcpListener,
) -> Result<Identity, StartError> {
    let mut seeds = options.join.clone();
    seeds.retain(|seed| *seed != options.peer);
    if has_traces && !seeds.is_empty() {
        return Err(StartError::directory(format!(
            "{} has traces, which a cluster would not find. Start this node without --join, as the first node of a \
             cluster, or join with a new directory",
            options.dir.display()
        )));
    }
    if seeds.is_empty() && !has_traces {
        seeds.extend(prober(options, listener).await);
    }
    let joined = match seeds.is_empty() {
        true => Joined {
            cluster: format!("collector-{:08x}", rand::random::<u32>()),
            node: FIRST,
            members: BTreeMap::new(),
        },
        false => join(options, &seeds).await?,
    };
    Identity::create(&options.dir, joined.cluster, joined.node, joined.members)
}

/// The address of a node that probes this one's address, if there is one. The first node of a cluster has no `--join`,
/// so after the loss of its disk it would found a second cluster.
async fn prober(options: &Options, listener: TcpListener) -> Option<String> {
    let (heard, mut probers) = mpsc::channel(1);
    let service = Listening {
        heard: heard.clone(),
        has_tls: options.tls.is_some(),
    };
    let router = quorate::transport::server().add_service(NodeServer::new(service));
    let incoming = quorate::transport::incoming_peers(listener);
    let stop = async move { heard.closed().await };
    let tls = options.tls.clone();
    tokio::spawn(quorate::transport::serve(router, incoming, tls, stop));
    let address = timeout(FOUNDING_DELAY, probers.recv()).await.ok()??;
    tracing::warn!(
        address,
        "the data directory is new, but a cluster knows this address; joining it"
    );
    Some(address)
}

struct Listening {
    heard: mpsc::Sender<String>,
    has_tls: bool,
}

#[tonic::async_trait]
impl node_server::Node for Listening {
    async fn call(
        &self,
        request: tonic::Request<Envelope>,
    ) -> Result<tonic::Response<Envelope>, tonic::Status> {
        if let Ok(Request::Probe { address }) = decode(&request.get_ref().body) {
            if self.has_tls {
                let certificates = request.peer_certs();
                serve::check_certificate(certificates.as_deref().map(Vec::as_slice), &address)?;
            }
            // An error means that another node was first.
            let _ = self.heard.try_send(address);
        }
        Err(serve::still_starting())
    }

    async fn deliver(
        &self,
        _: tonic::Request<tonic::Streaming<Envelope>>,
    ) -> Result<tonic::Response<Envelope>, tonic::Status> {
        Err(serve::still_starting())
    }
}

async fn join(options: &Options, seeds: &[String]) -> Result<Joined, StartError> {
    let (token, begun, mut has_warned) = (rand::random(), Instant::now(), false);
    loop {
        for address in seeds {
            let answer = ask_to_join(options, address, String::new(), token).await;
            let error = match answer.and_then(|reply| decode(&reply.body)) {
                Ok(joined) => return Ok(joined),
                Err(error) => error,
            };
            if error.is_lasting || begun.elapsed() > JOIN_TIMEOUT {
                let (address, reason) = (address.clone(), error.to_string());
                return Err(StartError::Join { address, reason });
            }
            if begun.elapsed() > FOUNDING_DELAY * 3 && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(address, %error, "cannot join the cluster yet; trying for a minute");
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Refuses a directory if the nodes that it is told to join belong to another cluster. Nodes that do not answer at
/// once prove nothing, and one node of the right cluster is enough.
async fn check_cluster(options: &Options, identity: Identity) -> Result<Identity, StartError> {
    let mut refusal = None;
    for address in options.join.iter().filter(|seed| **seed != options.peer) {
        let asked = ask_to_join(options, address, identity.cluster.clone(), 0);
        match timeout(FOUNDING_DELAY, asked).await {
            Ok(Ok(_)) => return Ok(identity),
            Ok(Err(error)) if error.is_refusal => {
                let (address, reason) = (address.clone(), error.to_string());
                refusal = Some(StartError::Join { address, reason });
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
    refusal.map_or(Ok(identity), Err)
}

async fn ask_to_join(
    options: &Options,
    address: &str,
    cluster: String,
    token: u64,
) -> Result<Envelope, CallError> {
    let request = Request::Join {
        token,
        address: options.peer.clone(),
        copies: options.copies,
    };
    let envelope = Envelope {
        cluster,
        body: encode(&request),
        ..Envelope::default()
    };
    let mut connection = Connection::new(address, options.tls.as_ref())?;
    let answer = timeout(ANSWER_TIMEOUT, connection.call(envelope)).await;
    answer.map_err(|_| CallError::new("the node does not answer"))?
}

fn open_node(
    options: &Options,
    identity: &Identity,
    listener: TcpListener,
) -> Result<Node, StartError> {
    let own = [(identity.node, options.peer.clone())];
    let dir = options.dir.join(MEMBER);
    let mut node = NodeOptions::new(identity.cluster.clone(), identity.node, own, dir);
    node.event_log.clone_from(&options.event_log);
    let mut network = Network::new();
    network.tls = peer_tls(options.tls.as_ref());
    // Once the node is a member, the roster has the present addresses of the others.
    network.joins = identity.node != FIRST && !node.has_joined();
    if network.joins {
        let seeds = identity.seeds.iter();
        node.members
            .extend(seeds.map(|(id, address)| (NodeId(*id), address.into())));
    }
    Node::open_with(listener, node, network).map_err(StartError::directory)
}

async fn follow_table(shared: Arc<Shared>) {
    let mut changes = shared.replica.subscribe();
    shared.refresh_table().await;
    while changes.next().await.is_some() {
        shared.refresh_table().await;
    }
}

/// Has the table record this start, which admits the node to new ledgers. Then it waits for ever.
async fn register_start(shared: Arc<Shared>) {
    let found = Command::Found {
        slots: 256,
        copies: shared.options.copies.unwrap_or(COPIES),
    };
    loop {
        if shared.replica.ready(ANSWER_TIMEOUT).await.is_ok() {
            shared.refresh_table().await;
            if shared.id == FIRST && !shared.table().is_founded() {
                // After an error the start is refused below, and both are tried again.
                let _ = shared.submit(found.clone()).await;
            }
            let started = shared.submit(Command::Started(shared.id)).await;
            if let Ok(Response::Admitted(from)) = started {
                shared
                    .engine
                    .command(quorate_ledger::Command::Admit { from });
                break;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
    shared.set_stage(Stage::Running);
    let copies = shared.table().copies();
    if let Some(wanted) = shared.options.copies.filter(|wanted| *wanted != copies) {
        tracing::warn!(
            "the cluster keeps {copies} copies, not {wanted}: the setting applies only to a new cluster. To change the \
             number, run `quorate collector copies {wanted}`"
        );
    }
    std::future::pending().await
}
