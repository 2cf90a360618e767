//! The failure detector in a cluster with members that do not run SWIM.

use crate::{NODES, open, peers};
use quorate::node::PeerState;
use quorate::protocol::transport::PROTOCOL_VERSIONS;
use quorate::task;
use quorate::{GroupId, Node, NodeId};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// The fields `oldest_version = 1` and `newest_version` of a hello, in protobuf.
const VERSIONS: [u8; 4] = [0x20, 1, 0x28, *PROTOCOL_VERSIONS.end() as u8];

/// Forwards connections to `node`, and changes its hello to that of release 0.2, which speaks only version 1.
pub(crate) async fn pose_as_released(listener: TcpListener, node: String) {
    while let Ok((dialler, _)) = listener.accept().await {
        let Ok(upstream) = TcpStream::connect(&node).await else {
            continue;
        };
        let (mut requests, mut to_dialler) = dialler.into_split();
        let (mut answers, mut to_node) = upstream.into_split();
        task::spawn_in_test(async move { copy(&mut requests, &mut to_node).await });
        task::spawn_in_test(async move {
            let (mut buffer, mut recent) = ([0; 4096], [0; 4]);
            while let Ok(length @ 1..) = answers.read(&mut buffer).await {
                for byte in &mut buffer[..length] {
                    recent.rotate_left(1);
                    recent[3] = *byte;
                    if recent == VERSIONS {
                        *byte = 1;
                    }
                }
                if to_dialler.write_all(&buffer[..length]).await.is_err() {
                    return;
                }
            }
        });
    }
}

async fn until_state(node: &Node, peer: NodeId, state: PeerState) {
    let reached = async {
        while node.peer_states().get(&peer) != Some(&state) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let reached = timeout(Duration::from_secs(120), reached).await;
    assert!(reached.is_ok(), "{peer}: {:?}", node.peer_states());
}

/// Neither peer answers a ping. Only the one that has announced a version with SWIM is declared dead for that.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_member_of_an_earlier_release_is_alive_while_it_is_connected() {
    let [first, released, silent] = NODES;
    let folder = DataDir::new().unwrap();
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peers = peers();
    let through_proxy = proxy.local_addr().unwrap().to_string();
    task::spawn_in_test(pose_as_released(proxy, peers[&released].clone()));

    let old = open(released, &peers, folder.path()).await.unwrap();
    let other = open(silent, &peers, folder.path()).await.unwrap();
    let node = open(first, &peers, folder.path()).await.unwrap();
    node.transport().redirect(released, &through_proxy);
    let detector = node.detect_failures(GroupId(7)).unwrap();
    [&old, &other, &node].into_iter().for_each(Node::connect);

    until_state(&node, silent, PeerState::Dead).await;
    until_state(&node, released, PeerState::Alive).await;
    assert_eq!(node.live_peers(), [released]);
    let status = detector.look(move |swim| swim.status(released)).await;
    assert_eq!(status.unwrap(), None, "the released member is not probed");

    old.shutdown().await.unwrap();
    until_state(&node, released, PeerState::Dead).await;
    other.shutdown().await.unwrap();
    node.shutdown().await.unwrap();
}
