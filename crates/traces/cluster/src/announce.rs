//! A member announces its address to its seeds, so that the members find each other after all addresses have changed.
//!
//! The Raft transport passes new addresses on by itself, but only between members that know one address of each other.

use crate::call::{Introduction, Request};
use crate::contact::Contact;
use crate::directory::Identity;
use crate::peers::{Connection, encode, peer_tls};
use crate::start::FIRST;
use crate::{Options, Shared, StartError, blocking, member, seeds};
use quorate::{Node, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval while all members are connected, at which a second cluster among the seeds is found.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(3);

/// The interval at which a node checks whether its start has missed a change of addresses.
const MOVE_INTERVAL: Duration = Duration::from_secs(5);

/// Asks the seeds now and then, and often while this node and some member do not reach each other.
pub(crate) async fn run(shared: Arc<Shared>) {
    let node = shared.replica.node();
    let mut foreign = BTreeSet::new();
    loop {
        let mut targets = BTreeSet::from_iter(shared.peers.addresses());
        targets.retain(|(member, _)| shared.is_missed_by(*member));
        let mut rivals = BTreeSet::new();
        for (address, answer) in seeds::ask_all(&shared.options, &shared.options.join).await {
            let Ok(Introduction::Member { cluster, node: id }) = answer else {
                continue;
            };
            if cluster != node.options().cluster {
                if seeds::have_one_name(&cluster, &node.options().cluster) {
                    rivals.insert(cluster.escape_debug().to_string());
                }
                if foreign.insert(address.clone()) {
                    tracing::warn!(
                        "the node at {address} belongs to the cluster {}, and this one to {}; ignoring that entry of --join",
                        cluster.escape_debug(),
                        node.options().cluster
                    );
                }
            } else if id != shared.id {
                targets.insert((id, address));
            }
        }
        *shared.rivals.lock() = rivals;
        let successor = find_successor(&shared).await;
        *shared.successor.lock() = successor;
        for (id, address) in targets {
            if let Err(error) = announce(&shared.options, node, id, &address).await {
                tracing::debug!(address, %error, "cannot announce this node's address");
            }
        }
        let is_connected =
            |member: &NodeId| shared.monitor.answers(*member) && !shared.is_missed_by(*member);
        let asked = Instant::now();
        sleep(INTERVAL).await;
        while node.members().keys().all(is_connected) && asked.elapsed() < IDLE_INTERVAL {
            shared.cadence.next(INTERVAL).await;
        }
    }
}

/// Announces a node that repairs its Raft log. It needs the other members, and does not answer their search for it yet.
pub(crate) async fn during_repair(options: &Options, node: &Node) -> Infallible {
    loop {
        sleep(INTERVAL).await;
        for (address, answer) in seeds::ask_all(options, &options.join).await {
            if let Ok(Introduction::Member { cluster, node: id }) = answer
                && cluster == node.options().cluster
                && let Err(error) = announce(options, node, id, &address).await
            {
                tracing::debug!(address, %error, "cannot announce this node's address");
            }
        }
    }
}

/// Returns when a joining Raft node must start again, because it takes the addresses of its seeds only at a start.
pub(crate) async fn until_moved(shared: &Shared) {
    loop {
        sleep(MOVE_INTERVAL).await;
        if is_member(shared.replica.node()) {
            return std::future::pending().await;
        }
        match follow_seeds(shared).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "cannot record the addresses of the members"),
        }
    }
}

/// Records the addresses of the members that have moved since this node asked to join, or that it was not given. Returns whether there are any.
async fn follow_seeds(shared: &Shared) -> Result<bool, StartError> {
    let (options, dir) = (&shared.options, shared.options.dir.clone());
    let Some(identity) = blocking(move || Identity::read(&dir)).await? else {
        return Ok(false);
    };
    let mut running = BTreeMap::new();
    for (id, mut address) in member::running_members(options, &identity).await {
        // A second address of a seed is no reason to start again.
        if let Some(known) = identity.seeds.get(&id.0).filter(|it| **it != address) {
            let answer = seeds::ask(known, options.tls.as_ref()).await;
            if matches!(answer, Ok(Introduction::Member { node, .. }) if node == id) {
                address.clone_from(known);
            }
        }
        running.insert(id.0, address);
    }
    let dir = options.dir.clone();
    blocking(move || identity.move_seeds(&dir, running)).await
}

/// Looks for another cluster at the addresses that the members had before a recovery. The nodes there have founded it if their
/// `--join` does not lead to the recovered node. A probe makes them report that too.
async fn find_successor(shared: &Shared) -> Option<(String, String)> {
    let dir = shared.options.dir.clone();
    let contact = blocking(move || Contact::read(&dir)).await?;
    let own = &shared.replica.node().options().cluster;
    let mut found = None;
    for (address, answer) in seeds::ask_all(&shared.options, &contact.former_peers).await {
        let Ok(Introduction::Member { cluster, .. }) = answer else {
            continue;
        };
        let former = contact.former_cluster.as_deref().unwrap_or_default();
        if cluster == *own || !seeds::have_one_name(&cluster, former) {
            continue;
        }
        let probe = encode(&Request::Probe {
            address: shared.options.peer.clone(),
        });
        if let Ok(mut connection) = Connection::new(&address, shared.options.tls.as_ref()) {
            // The node refuses the probe of another cluster.
            let refused = connection.call(shared.peers.envelope(FIRST, probe, Vec::new()));
            let _ = timeout(TIMEOUT, refused).await;
        }
        found = Some((address, cluster.escape_debug().to_string()));
    }
    found
}

impl Shared {
    /// Whether a member answers, and reports that it cannot reach this node. It may still have a former address.
    fn is_missed_by(&self, member: NodeId) -> bool {
        let details = self.monitor.details(member);
        self.monitor.answers(member) && details.is_some_and(|it| it.unreachable.contains(&self.id))
    }
}

/// Whether the node has been added to its cluster. One that may be an older copy must still look for the nodes that can clear it.
fn is_member(node: &Node) -> bool {
    node.check_founded().is_ok() || node.second_cluster().is_some()
}

/// Sends this node's roster to a member, which then connects to the addresses in it.
async fn announce(
    options: &Options,
    node: &Node,
    member: NodeId,
    address: &str,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    // A node that has not been added yet introduces itself through the transport.
    if is_member(node) {
        let tls = peer_tls(options.tls.as_ref());
        let channel = quorate::protocol::transport::channel_to_peer(address, tls.as_ref())?;
        timeout(TIMEOUT, node.transport().introduce(member, channel)).await??;
    }
    Ok(())
}
