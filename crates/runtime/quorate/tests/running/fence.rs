//! The peers of a member that returns without its records are told to discard what they have from it.

use crate::{GROUP, NODES, open, peers};
use quorate::protocol::machine::{Effects, Event, Machine};
use quorate::{Node, NodeId};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::timeout;

/// Sends nothing, and outputs the sender of each message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Listener;

impl Machine for Listener {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = NodeId;

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Listener
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Receive { from, .. } = event {
            fx.output(from);
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }

    fn fence_message() -> Option<()> {
        Some(())
    }
}

/// A repair begins with the same request to the peers.
#[simulated(flavor = "current_thread", or_real_time)]
async fn every_peer_steps_the_fence_message_of_a_restored_member() {
    let (folder, peers) = (DataDir::new().unwrap(), peers());
    let mut members = Vec::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        let group = node.run::<Listener>(GROUP, (), 16).unwrap();
        node.connect();
        members.push((node, group));
    }
    for (node, _) in &members {
        node.founded().await.unwrap();
    }
    let (lost, _) = members.pop().unwrap();
    let options = lost.options().clone();
    lost.shutdown().await.unwrap();
    std::fs::remove_dir_all(&options.data).unwrap();

    let returned = Node::restore(options).await.unwrap();
    for (node, mut group) in members {
        let sender = timeout(Duration::from_secs(20), group.next()).await;
        assert_eq!(sender.expect("an output soon").unwrap(), NODES[2]);
        node.shutdown().await.unwrap();
    }
    returned.shutdown().await.unwrap();
}
