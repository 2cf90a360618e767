//! Replicas with a state on disk, on a `testing::Cluster`.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod ahead;
mod checking;
mod damage;
mod dropped;
mod images;
mod leaders;
pub(crate) mod list;
pub(crate) mod observers;
mod panics;
mod power;
mod rejection;
mod repair;
mod reports;
mod requests;
mod salvage;
mod sets;
mod space;
mod starting;

use list::{Controls, List};
use quorate::protocol::raft::Raft;
use quorate::stored::{Ordered, StoreOptions, StoreStartError, StoredReplica};
use quorate::testing::Cluster;
use quorate::{GroupId, Node, NodeId};
use quorate_multi_paxos::MultiPaxos;
use quorate_zab::Zab;
use std::sync::Arc;
use std::time::Duration;

const GROUP: GroupId = GroupId(1);

/// The limit of each wait, in virtual time.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) type Replica = StoredReplica<List>;
pub(crate) type Protocol =
    fn(&Node, GroupId, StoreOptions, List) -> Result<Replica, StoreStartError>;

pub(crate) const RAFT: Protocol = Replica::start_on::<Raft<Ordered>>;
const MULTI_PAXOS: Protocol = Replica::start_on::<MultiPaxos<Ordered>>;
const ZAB: Protocol = Replica::start_on::<Zab<Ordered>>;

/// Options with which the log keeps about 8 to 16 commands.
fn short_log() -> StoreOptions {
    let mut options = StoreOptions::default();
    options.log_bytes = 1024;
    options
}

pub(crate) async fn cluster(
    protocol: Protocol,
    options: StoreOptions,
) -> (Cluster<Replica>, Arc<Controls>) {
    cluster_of(3, protocol, options).await
}

async fn cluster_of(
    members: u32,
    protocol: Protocol,
    options: StoreOptions,
) -> (Cluster<Replica>, Arc<Controls>) {
    cluster_with(Controls::default(), members, protocol, options).await
}

async fn cluster_with(
    controls: Controls,
    members: u32,
    protocol: Protocol,
    options: StoreOptions,
) -> (Cluster<Replica>, Arc<Controls>) {
    quorate_test_dir::reserve_descriptors();
    let controls = Arc::new(controls);
    let shared = controls.clone();
    let cluster = Cluster::start(members, move |node, dir| {
        let store = List::open(dir, node.id(), shared.clone())?;
        let mut options = options.clone();
        options.reject = shared.reject.lock().get(&node.id()).copied();
        Ok(protocol(node, GROUP, options, store)?)
    });
    let cluster = cluster.await.unwrap();
    for (_, replica) in cluster.running() {
        replica.ready(DEADLINE).await.unwrap();
    }
    (cluster, controls)
}

/// The leader and a follower.
pub(crate) async fn roles(cluster: &Cluster<Replica>) -> (NodeId, NodeId) {
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.ids().into_iter().find(|id| *id != leader);
    (leader, follower.unwrap())
}

/// Appends the numbers one after the other at member `id`.
pub(crate) async fn append(cluster: &Cluster<Replica>, id: NodeId, numbers: std::ops::Range<u64>) {
    for number in numbers {
        cluster[id].apply(number).await.unwrap();
    }
}

/// Waits until a linearizable read at member `id` is answered.
pub(crate) async fn numbers(cluster: &Cluster<Replica>, id: NodeId) -> Vec<u64> {
    let read = async || cluster[id].query(|it| it.state.numbers.clone()).await.ok();
    cluster.wait_for("a read is answered", read).await.unwrap()
}

/// Waits until the reason why member `id` is not ready contains `text`.
async fn assert_unready(cluster: &Cluster<Replica>, id: NodeId, text: &str) {
    let says_why = async || {
        let ready = cluster[id].ready(Duration::ZERO).await;
        ready.is_err_and(|why| why.to_string().contains(text))
    };
    cluster.wait_until(text, says_why).await.unwrap();
}

/// Appends numbers from `first` on, until the running members have cut their logs well beyond it. Returns the next one.
async fn outrun(cluster: &Cluster<Replica>, first: u64) -> u64 {
    let leader = cluster.leader().await.unwrap();
    let mut next = first;
    // Only a cut makes the log shorter than the commands since `first`.
    let is_cut = |next: u64| {
        let mut logs = cluster.running().map(|(_, it)| it.store_status().log_bytes);
        next > first + 60 && logs.all(|bytes| bytes < (next - first) * 40)
    };
    while !is_cut(next) {
        append(cluster, leader, next..next + 1).await;
        next += 1;
    }
    next
}
