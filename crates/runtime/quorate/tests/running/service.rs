//! The features around a replica that a service uses, each tested on a `testing::Cluster`.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

mod cluster;
mod encodings;
mod guides;
mod leadership;
mod observers;
mod read_back;
mod sessions;
mod simulated_faults;
mod verbs;

#[path = "../../../../../examples/inventory/src/lib.rs"]
#[allow(unreachable_pub)]
pub(crate) mod inventory;

use inventory::{Command, Goods, Inventory, Response};
use quorate::protocol::raft::Raft;
use quorate::replica::Reads;
use quorate::testing::{Cluster, StartFailure};
use quorate::{GroupId, Node, NodeId, Replica, Tuning};
use quorate_multi_paxos::MultiPaxos;
use quorate_zab::Zab;

pub(crate) const GROUP: GroupId = GroupId(1);

pub(crate) type Shop = Replica<Inventory>;
pub(crate) type Protocol = fn(&Node) -> Result<Shop, StartFailure>;

pub(crate) const RAFT: Protocol = start::<Raft<Inventory>>;
pub(crate) const MULTI_PAXOS: Protocol = start::<MultiPaxos<Inventory>>;
pub(crate) const ZAB: Protocol = start::<Zab<Inventory>>;

fn start<M>(node: &Node) -> Result<Shop, StartFailure>
where
    M: quorate::replica::Consensus<Inventory> + quorate::protocol::driver::DrivenMachine,
{
    let (tuning, genesis) = (Tuning::default(), Inventory::default());
    let shop = Replica::start_on::<M>(node, GROUP, tuning, Reads::Confirmed, genesis);
    Ok(shop?)
}

pub(crate) async fn cluster(protocol: Protocol) -> Cluster<Shop> {
    quorate_test_dir::reserve_descriptors();
    let cluster = Cluster::start(3, move |node, _| protocol(node));
    cluster.await.unwrap()
}

pub(crate) fn others<T>(cluster: &Cluster<T>, id: NodeId) -> Vec<NodeId> {
    let ids = cluster.ids().into_iter();
    ids.filter(|other| *other != id).collect()
}

pub(crate) fn receive(pieces: u32) -> Command {
    let item = "apples".to_owned();
    Command::Receive(Goods { item, pieces })
}

/// Waits until a linearizable query of `shop` is answered, and returns the number of apples.
pub(crate) async fn apples<T>(cluster: &Cluster<T>, shop: &Shop) -> i64 {
    let query = async || shop.query("apples".to_owned()).await.ok();
    match cluster.wait_for("a query is answered", query).await {
        Ok(Response::InStock(pieces)) => pieces,
        other => panic!("{other:?}"),
    }
}
