//! The failure detector of a node.

use crate::{NODES, open, peers};
use quorate::node::PeerState;
use quorate::{GroupId, Node, NodeId};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn until_state(node: &Node, peer: NodeId, state: PeerState) {
    let reached = async {
        while node.peer_states().get(&peer) != Some(&state) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let reached = timeout(Duration::from_secs(120), reached).await;
    assert!(reached.is_ok(), "{peer}: {:?}", node.peer_states());
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_connected_peer_is_alive_only_while_it_answers_pings() {
    let [_, answering, silent] = NODES;
    let (folder, peers) = (DataDir::new().unwrap(), peers());
    let mut nodes = Vec::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        if id != silent {
            node.detect_failures(GroupId(7)).unwrap();
        }
        node.connect();
        nodes.push(node);
    }
    let node = &nodes[0];

    until_state(node, silent, PeerState::Dead).await;
    until_state(node, answering, PeerState::Alive).await;
    assert_eq!(node.live_peers(), [answering]);

    nodes[1].clone().shutdown().await.unwrap();
    until_state(node, answering, PeerState::Dead).await;
    for at in [0, 2] {
        nodes[at].clone().shutdown().await.unwrap();
    }
}
