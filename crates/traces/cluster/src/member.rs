//! Starting the Raft node and its groups, also when their files are damaged.
//!
//! The library's repair comes first, because it works even if several nodes are damaged. The folder is set aside and restored only
//! if the library refuses to open it, or cannot repair it although the cluster works without this node.

use crate::call::Introduction;
use crate::contact::Contact;
use crate::directory::{Identity, MEMBER, has_member_files};
use crate::peers::peer_tls;
use crate::start::FIRST;
use crate::{Collector, Options, StartError, announce, aside, inventory, seeds};
use quorate::node::{FoundingError, Network, NodeError, RepairError, RestoreError};
use quorate::protocol::storage::OpenError;
use quorate::protocol::transport::FetchError;
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_ownership::Table;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// The Raft group of the table, in the node's own log.
const TABLE: GroupId = GroupId(1);

/// How long a restore waits for the other nodes. The next start tries again.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The advice for a data directory that the cluster refuses.
pub(crate) const REMEDY: &str = "move the data directory away, and start the collector with an empty one and --join: it then copies its traces from the other nodes";

/// The further advice for an older copy.
const KEEP_ALL: &str = "If the directories of all nodes are refused or were put back, keep them, list all nodes in --join, and then create the file member/accept-older-copy in each directory";

/// The advice for a copy of a node that still runs.
const REHEARSE: &str = "To rehearse a recovery: list only the addresses of the copies in --join, and write the word `rehearsal` into the file member/accept-older-copy in each copy";

pub(crate) fn with_advice(refusal: &FoundingError) -> String {
    match refusal {
        FoundingError::Duplicate { .. } => format!("{refusal}. {REHEARSE}"),
        FoundingError::Outdated { .. } => format!("{refusal}; {REMEDY}. {KEEP_ALL}"),
        _ => format!("{refusal}; {REMEDY}"),
    }
}

/// Opens the Raft node and starts the table. After a restore, call [`Identity::set_restoring`] once the node is connected.
pub(crate) async fn start(
    options: &Options,
    identity: &mut Identity,
    listener: TcpListener,
    collector: &dyn Collector,
) -> Result<Replica<Table>, StartError> {
    let start_table = |node: &Node| {
        // The collector has a budget of its own, which may well use more than the half at which a member warns.
        node.limit_memory(u64::MAX);
        Replica::start(node, TABLE, Tuning::default(), Table::default())
    };
    let node = open(options, identity, listener, collector).await?;
    identity.note_member(&options.dir)?;
    let failure = match start_group(options, &node, collector, start_table).await {
        Ok(replica) => return Ok(replica),
        Err(failure) => failure,
    };
    let error = node.repair_error();
    node.shutdown().await.map_err(StartError::directory)?;
    let Some(error) = error else {
        return Err(failure);
    };
    if let RepairError::Refused(refusal) = &error {
        return Err(StartError::directory(with_advice(refusal)));
    }
    let is_lost = matches!(error, RepairError::Lost { .. });
    if identity.is_restoring || !is_lost || !are_others_intact(options, identity).await {
        return Err(StartError::directory(advice(&error)));
    }
    let node = replace(options, identity, collector, &error.to_string()).await?;
    start_group(options, &node, collector, start_table).await
}

/// Runs `start`, which starts a group of `node`. If the log is damaged, `start` may wait five minutes for other nodes.
pub(crate) async fn start_group<T: Send + 'static, E: Display>(
    options: &Options,
    node: &Node,
    collector: &dyn Collector,
    start: impl FnOnce(&Node) -> Result<T, E> + Send + 'static,
) -> Result<T, StartError> {
    if node.log().damaged_groups().is_empty() && !node.log().has_unknown_damage() {
        return start(node).map_err(StartError::directory);
    }
    collector.waiting(&format!(
        "repairing the Raft log in `{MEMBER}` from the other nodes. If this lasts, start the node that the collector's log names. \
         If that node is lost and no majority runs, see `quorate collector recover`"
    ));
    let announcing = announce::during_repair(options, node);
    let (node, runtime, (done, started)) = (node.clone(), Handle::current(), oneshot::channel());
    let work = move || {
        let _entered = runtime.enter();
        let result = start(&node).map_err(StartError::directory);
        drop(node);
        // An error means that the start was cancelled.
        let _ = done.send(result);
    };
    // The runtime would wait for a blocking task before the process can end.
    let thread = std::thread::Builder::new().name("repair".to_owned());
    thread
        .spawn(work)
        .map_err(StartError::io("starting a thread"))?;
    let failed = |_| StartError::directory("the repair of the Raft log has failed");
    tokio::select! {
        result = started => result.map_err(failed)?,
        never = announcing => match never {},
    }
}

/// Whether the log has records that cannot be read any more. The node rewrites them from its memory.
pub(crate) fn has_damage(node: &Node) -> bool {
    !node.log().unreadable().is_empty()
}

/// Whether the node has repaired any of its files since it was opened.
pub(crate) fn has_repaired(node: &Node) -> bool {
    let stats = node.damage_stats();
    stats.local_repairs + stats.peer_repairs > 0
}

async fn open(
    options: &Options,
    identity: &mut Identity,
    listener: TcpListener,
    collector: &dyn Collector,
) -> Result<Node, StartError> {
    let dir = &options.dir;
    // As the Raft node does, because a restore would take this node's place at any of these addresses.
    if settings(options, identity).0.accepts_older_copy() {
        identity.forget_seeds(dir)?;
        let forgotten = Contact::forget_peers(dir);
        forgotten.map_err(StartError::io("forgetting the addresses of the nodes"))?;
    }
    if identity.is_restoring {
        check_not_rehearsal(options, identity)?;
        drop(listener);
        Identity::delete_member(dir)?;
        return restore(options, identity, collector).await;
    }
    let error = match open_existing(options, identity, listener) {
        Err(NodeError::Log(error)) => error,
        opened => return opened.map_err(StartError::directory),
    };
    match &error {
        _ if aside::is_damage(&error) => {}
        // The disk has lost writes, which need not have been those of this folder alone.
        OpenError::LacksEntries { .. } => {
            let noted = inventory::distrust_store(dir).and_then(|()| inventory::distrust_log(dir));
            noted.map_err(StartError::io("recording that the disk has lost writes"))?;
        }
        OpenError::OlderCopy { .. } => {
            let problem = error.without_advice();
            return Err(StartError::directory(format!(
                "{problem}; {REMEDY}. {KEEP_ALL}"
            )));
        }
        _ => return Err(StartError::directory(error)),
    }
    replace(options, identity, collector, &error.without_advice()).await
}

/// Sets the folder aside, and restores it from the other nodes.
async fn replace(
    options: &Options,
    identity: &mut Identity,
    collector: &dyn Collector,
    problem: &str,
) -> Result<Node, StartError> {
    check_not_rehearsal(options, identity)?;
    identity.set_restoring(&options.dir, true)?;
    let moved = aside::set_aside(&options.dir, MEMBER, problem);
    moved.map_err(StartError::io(format!(
        "setting the folder `{MEMBER}` aside"
    )))?;
    restore(options, identity, collector).await
}

/// A restore discards the mark of a rehearsal with the folder, and can then take the place of the original node.
fn check_not_rehearsal(options: &Options, identity: &Identity) -> Result<(), StartError> {
    if !settings(options, identity).0.may_be_rehearsal() {
        return Ok(());
    }
    Err(StartError::directory(format!(
        "the folder `{MEMBER}` is damaged, and its file accept-older-copy may mark a rehearsal. A restore could stop the original \
         node. Take a new copy of the original. For a real recovery, leave that file empty"
    )))
}

/// Whether all other nodes run, or a majority of the cluster does. A node that is being repaired does not answer.
async fn are_others_intact(options: &Options, identity: &Identity) -> bool {
    let peers = Contact::read(&options.dir).unwrap_or_default().peers;
    let others = peers.iter().filter(|it| **it != options.peer).count();
    let needed = others.min(quorate::protocol::majority(others + 1));
    running_members(options, identity).await.len() >= needed.max(1)
}

/// The other nodes of this cluster that answer, with their addresses.
pub(crate) async fn running_members(
    options: &Options,
    identity: &Identity,
) -> BTreeMap<NodeId, String> {
    let mut running = running_nodes(options, identity).await;
    running.remove(&identity.node);
    running
}

/// Like [`running_members`], including a node with this one's id.
async fn running_nodes(options: &Options, identity: &Identity) -> BTreeMap<NodeId, String> {
    let contact = Contact::read(&options.dir).unwrap_or_default();
    let known = options.join.iter().chain(identity.seeds.values());
    let known = Vec::from_iter(BTreeSet::from_iter(known.chain(&contact.peers).cloned()));
    let mut running = BTreeMap::new();
    for (address, answer) in seeds::ask_all(options, &known).await {
        if let Ok(Introduction::Member { cluster, node }) = answer
            && cluster == identity.cluster
        {
            running.entry(node).or_insert(address);
        }
    }
    running
}

fn advice(reason: &dyn Display) -> String {
    format!(
        "cannot restore the damaged folder `{MEMBER}` yet: {reason}. Start all other nodes, or remove those that are lost. If a \
         majority has lost this folder, see `quorate collector recover`. Keep this directory: its traces are intact"
    )
}

fn settings(options: &Options, identity: &Identity) -> (NodeOptions, Network) {
    let own = [(identity.node, options.peer.clone())];
    let dir = options.dir.join(MEMBER);
    let mut node = NodeOptions::new(identity.cluster.clone(), identity.node, own, dir);
    node.event_log.clone_from(&options.event_log);
    let mut network = Network::new();
    network.tls = peer_tls(options.tls.as_ref());
    network.plain_text = options.plain_text;
    network.listen.clone_from(&options.listen);
    (node, network)
}

fn open_existing(
    options: &Options,
    identity: &Identity,
    listener: TcpListener,
) -> Result<Node, NodeError> {
    let (mut node, mut network) = settings(options, identity);
    // The Raft node's own record may be damaged until the node is opened. Only a member writes the contact file.
    let has_run = Contact::read(&options.dir).is_some_and(|it| it.cluster == identity.cluster);
    let has_joined = node.has_joined() || has_run && has_member_files(&options.dir);
    // Once the node is a member, the roster has the present addresses of the others.
    network.joins = identity.node != FIRST && !has_joined;
    if network.joins {
        // This node may have moved to a seed's address, and a member of release 0.3 may have named one address twice.
        let mut addresses = BTreeSet::from([&options.peer]);
        let seeds = identity.seeds.iter();
        let seeds = seeds.filter(|(_, address)| addresses.insert(address));
        node.members
            .extend(seeds.map(|(id, address)| (NodeId(*id), address.into())));
    }
    Node::open_with(listener, node, network)
}

/// Gets the table and this node's promises from all other nodes. The node keeps its id, and so its copies still count.
async fn restore(
    options: &Options,
    identity: &Identity,
    collector: &dyn Collector,
) -> Result<Node, StartError> {
    let begun = Instant::now();
    loop {
        let (mut node, network) = settings(options, identity);
        let others = running_nodes(options, identity).await;
        if let Some(address) = others.get(&identity.node) {
            return Err(StartError::directory(format!(
                "this data directory is a damaged copy of that of node {}, which runs at {address}. A restore would stop that node",
                identity.node.0
            )));
        }
        let others = others.into_iter();
        node.members
            .extend(others.map(|(id, address)| (id, address.into())));
        let reason = match node.members.len() {
            1 => "no other node answers".to_owned(),
            _ => match Node::restore_in(node, network).await {
                Ok(node) => {
                    tracing::warn!("the Raft node is restored from the other nodes");
                    return Ok(node);
                }
                // A node that waits to join does not serve members yet.
                Err(RestoreError::NoAnswer {
                    member,
                    reason: FetchError::NoPeerService,
                }) => format!(
                    "all other members have to answer, and member {} does not: it has an empty disk",
                    member.0
                ),
                Err(error) => error.to_string(),
            },
        };
        let problem = advice(&reason);
        if begun.elapsed() > RESTORE_TIMEOUT {
            return Err(StartError::directory(problem));
        }
        collector.waiting(&problem);
        sleep(RETRY_PAUSE).await;
    }
}
