//! Nodes that run on loopback. The tests in this file use the tutorial's protocol.

// What helpers of tests unwrap fails the test, as it should.
#![allow(clippy::unwrap_used)]

#[macro_use]
mod matrix;

mod application;
mod back_pressure;
mod checksums;
mod exposure;
mod failure_detection;
mod fence;
mod fitness;
mod following;
mod founding;
mod group_numbers;
mod groups;
mod internals;
mod lifecycle;
mod long_commands;
mod overload;
#[cfg(feature = "check")]
mod primary_backup;
mod protocols;
mod readme;
mod replicated;
mod resting;
#[cfg(feature = "check")]
mod scenario;
mod service;
mod stored;
mod sum;
mod syncs;
mod timers;
mod versions;

#[path = "../../examples/primary_backup/register.rs"]
#[allow(unreachable_pub)]
mod register;

use quorate::node::{GroupError, NodeError, Running};
use quorate::replica::{HandOverError, Outcome, RoleName};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use quorate_test_dir::DataDir;
use quorate_test_macros::simulated;
use register::{Command, Config, Output, Register};
use service::inventory; // where the guides expect it
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use sum::Sum;
use tokio::time::timeout;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

type Peers = BTreeMap<NodeId, String>;

/// Whether `QUORATE_TEST_SCALE` asks for more repetitions than the default.
fn is_scaled_up() -> bool {
    std::env::var("QUORATE_TEST_SCALE").is_ok_and(|scale| scale.parse::<u32>().unwrap() > 1)
}

/// Reserves an address for each of the nodes 1 to `count`.
fn reserve_peers(count: u32) -> Peers {
    let address = || quorate_process::ports::reserve().unwrap().to_string();
    (1..=count).map(|id| (NodeId(id), address())).collect()
}

fn peers() -> Peers {
    reserve_peers(3)
}

const GROUP: GroupId = GroupId(1);

async fn open(me: NodeId, peers: &Peers, data: &Path) -> Result<Node, NodeError> {
    let data = data.join(me.to_string());
    Node::open(NodeOptions::new("test", me, peers.clone(), data)).await
}

fn config(me: NodeId) -> Config {
    Config {
        me,
        nodes: NODES.to_vec(),
        copies: NODES.len(),
    }
}

/// A node that runs the protocol.
async fn start(me: NodeId, peers: &Peers, data: &Path) -> (Node, Running<Register>) {
    let node = open(me, peers, data).await.expect("a node");
    let running = node.run(GROUP, config(me), 1 << 10).expect("a group");
    node.connect();
    (node, running)
}

async fn next(node: &mut Running<Register>) -> Output {
    let next = timeout(Duration::from_secs(20), node.next()).await;
    next.expect("an output soon").expect("a running node")
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_write_survives_its_primary_and_every_process() {
    let folder = DataDir::new().unwrap();
    let peers = peers();
    let mut nodes = Vec::new();
    for id in NODES {
        nodes.push(start(id, &peers, folder.path()).await);
    }
    let (_, first) = &mut nodes[0];
    first.submit(Command::Write(5)).await.unwrap();
    assert!(matches!(next(first).await, Output::Written(held) if held.value == 5));
    for (node, _) in nodes {
        node.shutdown().await.unwrap();
    }

    let (node, mut third) = start(NODES[2], &peers, folder.path()).await;
    third.submit(Command::Read).await.unwrap();
    assert_eq!(next(&mut third).await, Output::NotPrimary);
    third.submit(Command::Promote).await.unwrap();
    third.submit(Command::Read).await.unwrap();
    assert!(matches!(next(&mut third).await, Output::Value(held) if held.value == 5));
    node.shutdown().await.unwrap();
}

/// Its records are the only ones of what it has promised: with an empty disk it would promise something else.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_group_that_cannot_be_restored_does_not_start_on_another_disk() {
    let folder = DataDir::new().unwrap();
    let peers = peers();
    let mut nodes = Vec::new();
    for id in NODES {
        nodes.push(start(id, &peers, folder.path()).await);
    }
    let (_, first) = &mut nodes[0];
    first.submit(Command::Write(5)).await.unwrap();
    assert!(matches!(next(first).await, Output::Written(held) if held.value == 5));
    let (lost, _) = nodes.pop().unwrap();
    let options = lost.options().clone();
    lost.shutdown().await.unwrap();
    std::fs::remove_dir_all(&options.data).unwrap();

    let returned = Node::restore(options).await.unwrap();
    let group = returned.run::<Register>(GROUP, config(NODES[2]), 16);
    assert!(matches!(group.err(), Some(GroupError::Driver(_))));
    assert!(returned.has_lost(GROUP));
    returned.shutdown().await.unwrap();
    for (node, _) in nodes {
        node.shutdown().await.unwrap();
    }
}

/// A second restore first deletes the log of the first one, and the power can fail between its files.
#[simulated(flavor = "current_thread", or_real_time)]
async fn a_restore_completes_an_interrupted_deletion_but_keeps_other_damaged_logs() {
    let folder = DataDir::new().unwrap();
    let peers = peers();
    let mut members = Vec::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        members.push(Replica::start(&node, GROUP, tuning(), Sum::ZERO).unwrap());
        node.connect();
    }
    let lost = members.pop().unwrap();
    lost.ready(Duration::from_secs(30)).await.unwrap();
    for _ in 0..20 {
        lost.apply(1).await.unwrap();
    }
    let options = lost.node().options().clone();
    lost.node().clone().shutdown().await.unwrap();
    drop(lost);
    std::fs::remove_dir_all(&options.data).unwrap();
    let interrupted = Node::restore(options.clone()).await.unwrap();
    drop(Replica::start(&interrupted, GROUP, tuning(), Sum::ZERO).unwrap());
    interrupted.shutdown().await.unwrap();
    // The copies exist only if the first restore has written a small file.
    let _ = std::fs::remove_dir_all(options.data.join("copies"));
    std::fs::remove_file(options.data.join("log-id")).unwrap();

    let refused = Node::restore(options.clone()).await.err().unwrap();
    assert!(refused.to_string().contains("log-id"), "{refused}");
    let mark = options.data.join("emptying");
    std::fs::write(&mark, "").unwrap();
    let node = Node::restore(options).await.unwrap();
    assert!(!mark.exists());
    let restored = Replica::start(&node, GROUP, tuning(), Sum::ZERO).unwrap();
    node.connect();
    restored.ready(Duration::from_secs(30)).await.unwrap();
    assert_eq!(restored.query(()).await, Ok(20));
    for member in members.iter().chain([&restored]) {
        member.node().clone().shutdown().await.unwrap();
    }
}

/// Two groups of one protocol and a third of another share logs, connections and processes; each has its own
/// records after a restart.
#[simulated(flavor = "current_thread")]
async fn groups_share_a_node_and_nothing_else() {
    const OTHER: GroupId = GroupId(2);
    const SUM: GroupId = GroupId(3);
    let folder = DataDir::new().unwrap();
    let peers = peers();
    let mut nodes = Vec::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        let first = node.run::<Register>(GROUP, config(id), 16).unwrap();
        let other = node.run::<Register>(OTHER, config(id), 16).unwrap();
        let sum = Replica::start(&node, SUM, tuning(), Sum::ZERO).unwrap();
        assert!(matches!(
            node.run::<Register>(OTHER, config(id), 16).err(),
            Some(GroupError::Runs(OTHER))
        ));
        node.connect();
        nodes.push((node, first, other, sum));
    }
    let (_, first, other, _) = &mut nodes[0];
    first.submit(Command::Write(5)).await.unwrap();
    other.submit(Command::Write(6)).await.unwrap();
    assert!(matches!(next(first).await, Output::Written(held) if held.value == 5));
    assert!(matches!(next(other).await, Output::Written(held) if held.value == 6));
    assert_eq!(add(&nodes, 7).await, 7);
    for (node, ..) in nodes {
        node.clone().shutdown().await.unwrap();
        assert!(matches!(
            node.run::<Register>(GroupId(4), config(NODES[0]), 16).err(),
            Some(GroupError::Stopped)
        ));
    }

    let node = open(NODES[0], &peers, folder.path()).await.unwrap();
    for (group, value) in [(OTHER, 6), (GROUP, 5)] {
        let mut running = node.run::<Register>(group, config(NODES[0]), 16).unwrap();
        running.submit(Command::Read).await.unwrap();
        assert!(matches!(next(&mut running).await, Output::Value(held) if held.value == value));
    }
    node.shutdown().await.unwrap();
}

fn tuning() -> Tuning {
    Tuning {
        election_ticks: 20..=60,
        heartbeat_ticks: 5,
        ..Tuning::default()
    }
}

/// Asks whoever leads.
async fn add<A, B>(nodes: &[(Node, A, B, Replica<Sum>)], number: u64) -> u64 {
    for (_, _, _, sum) in nodes.iter().cycle() {
        sum.knows_leader().await;
        if let Ok(session) = sum.as_leader().open_session().await
            && let Ok(Outcome::Applied(total)) = sum.as_leader().write(session, 1, number).await
        {
            return total;
        }
    }
    unreachable!("the nodes are asked again and again")
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_stranger_and_a_taken_port_are_refused() {
    let folder = DataDir::new().unwrap();
    let mut peers = peers();
    let stranger = open(NodeId(4), &peers, folder.path()).await.err();
    assert!(matches!(stranger, Some(NodeError::NotAMember(NodeId(4)))));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    peers.insert(NODES[0], taken.local_addr().unwrap().to_string());
    let refused = open(NODES[0], &peers, folder.path()).await.err();
    assert!(matches!(refused, Some(NodeError::Listen { .. })));
    peers.insert(NODES[1], peers[&NODES[0]].clone());
    let refused = open(NODES[0], &peers, folder.path()).await.err();
    assert!(matches!(refused, Some(NodeError::SameAddress(..))));
}

#[simulated(flavor = "current_thread")]
async fn a_node_reports_that_its_directory_is_gone_until_it_is_back() {
    let folder = DataDir::new().unwrap();
    let [dir, moved] = ["data", "moved"].map(|name| folder.path().join(name));
    let node = open(NODES[0], &reserve_peers(1), &dir).await.unwrap();
    for (from, to, is_gone) in [(&dir, &moved, true), (&moved, &dir, false)] {
        std::fs::rename(from, to).unwrap();
        let is_right = async {
            while node.findings().iter().any(|it| it.kind == "damage") != is_gone {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(Duration::from_secs(60), is_right).await.unwrap();
    }
    node.shutdown().await.unwrap();
}

/// Others need not miss it: one of them stands before it is gone.
#[simulated(flavor = "current_thread")]
async fn a_leader_that_is_asked_to_or_stops_hands_over() {
    let folder = DataDir::new().unwrap();
    let peers = peers();
    let mut members = BTreeMap::new();
    for id in NODES {
        let node = open(id, &peers, folder.path()).await.unwrap();
        let sum = Replica::start(&node, GROUP, tuning(), Sum::ZERO).unwrap();
        node.connect();
        members.insert(id, sum);
    }
    let leader = |members: &BTreeMap<NodeId, Replica<Sum>>| {
        let mut leaders = members.values().map(Replica::status);
        leaders.find(|status| status.role == RoleName::Leader)
    };
    let mut handed_over = 0;
    while handed_over < 3 {
        // A write shows the leader which followers are in step.
        let any = members.values().next().unwrap();
        any.apply(1).await.unwrap();
        let Some(before) = leader(&members) else {
            continue;
        };
        let asked = &members[&before.id];
        match asked.as_leader().hand_over(None).await {
            Ok(()) => handed_over += 1,
            // Another one was elected, or nobody was in step.
            Err(
                HandOverError::Submit(quorate::RequestError::NotLeader { .. })
                | HandOverError::NoSuccessor,
            ) => continue,
            Err(error) => panic!("{error}"),
        }
        assert!(asked.status().term > before.term);
    }
    let leading = loop {
        members.values().next().unwrap().apply(1).await.unwrap();
        if let Some(leading) = leader(&members) {
            break leading;
        }
    };
    let stopped = members.remove(&leading.id).unwrap();
    stopped.node().clone().shutdown().await.unwrap();
    let terms = members.values().map(|other| other.status().term);
    assert!(terms.max() > Some(leading.term));
    members.values().next().unwrap().apply(1).await.unwrap();
}
