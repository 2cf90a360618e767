//! The faults that a test cluster injects, and what a service sees of them.

use crate::service::inventory::Inventory;
use crate::service::{Protocol, RAFT, Shop, ZAB, apples, cluster, others, receive};
use quorate::replica::{ChangeError, RoleName};
use quorate::task;
use quorate::testing::{Cluster, ClusterError, ClusterOptions};
use quorate::{GroupId, NodeId, Replica, RequestError, Tuning};
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::time::Duration;

on_each_protocol!(writes_survive_crashes_and_a_lost_disk, or_real_time);
async fn writes_survive_crashes_and_a_lost_disk(protocol: Protocol) {
    let mut cluster = cluster(protocol).await;
    let first = cluster.leader().await.unwrap();
    let outdated = cluster[first].clone();
    outdated.apply(receive(5)).await.unwrap();

    cluster.crash(first).await.unwrap();
    assert_eq!(outdated.apply(receive(1)).await, Err(RequestError::Stopped));
    let second = cluster.leader().await.unwrap();
    assert_ne!(second, first);
    cluster[second].apply(receive(2)).await.unwrap();

    // The clone of the first replica still locks its old directory.
    for id in cluster.ids() {
        cluster.crash(id).await.unwrap();
    }
    for id in cluster.ids() {
        cluster.restart(id).await.unwrap();
    }
    assert_eq!(apples(&cluster, &cluster[first]).await, 7);

    cluster.lose_disk(second).await.unwrap();
    cluster.restart(second).await.unwrap();
    assert_eq!(apples(&cluster, &cluster[second]).await, 7);
    cluster.restart(second).await.unwrap();
    assert_eq!(apples(&cluster, &cluster[second]).await, 7);
}

on_any_protocol!(isolated_leader_is_replaced_and_catches_up, or_real_time);
async fn isolated_leader_is_replaced_and_catches_up(protocol: Protocol) {
    let cluster = cluster(protocol).await;
    let first = cluster.leader().await.unwrap();
    cluster.isolate(first);
    let second = cluster.leader().await.unwrap();
    assert_ne!(second, first);
    cluster[second].apply(receive(3)).await.unwrap();
    assert_eq!(
        cluster[first].state().await.unwrap().0,
        Inventory::default()
    );
    cluster.heal_all();
    assert_eq!(apples(&cluster, &cluster[first]).await, 3);
}

#[tokio::test]
async fn one_way_cut_leaves_the_other_direction_open() {
    let cluster = cluster(RAFT).await;
    let leader = cluster.leader().await.unwrap();
    let follower = others(&cluster, leader)[0];
    let received = |by, from| cluster.node(by).transport().stats()[&from].received;
    let is_connected = |at, to| cluster.node(at).transport().stats()[&to].connected;

    cluster.cut_one_way(leader, follower);
    assert!(!is_connected(follower, leader));
    let has_timed_out = async || cluster[follower].status().leader != Some(leader);
    let timed_out = cluster.wait_until("the follower misses the leader", has_timed_out);
    timed_out.await.unwrap();
    let (blocked, open) = (received(follower, leader), received(leader, follower));
    let has_more = async || received(leader, follower) > open;
    let arrived = cluster.wait_until("the follower's messages arrive", has_more);
    arrived.await.unwrap();
    assert_eq!(received(follower, leader), blocked);

    cluster.heal(leader, follower);
    assert_eq!(apples(&cluster, &cluster[follower]).await, 0);
    assert!(received(follower, leader) > blocked);
}

#[tokio::test]
async fn crash_loses_buffered_writes_and_does_not_hand_over() {
    quorate_test_dir::reserve_descriptors();
    let mut cluster = Cluster::start(3, |node, dir| {
        fs::write(dir.join("written"), "kept")?;
        let mut buffer = BufWriter::new(File::create(dir.join("buffered"))?);
        buffer.write_all(b"flushed on drop")?;
        task::spawn_in_test(async move {
            let _buffer = buffer;
            std::future::pending::<()>().await;
        });
        RAFT(node)
    })
    .await
    .unwrap();
    let leader = cluster.leader().await.unwrap();
    let crashed = cluster[leader].clone();
    let role = crashed.status().role;
    cluster.crash(leader).await.unwrap();
    assert_eq!((role, crashed.status().role), (RoleName::Leader, role));
    let read = |name| fs::read_to_string(cluster.dir(leader).join(name)).unwrap();
    assert_eq!([read("written"), read("buffered")], ["kept", ""]);

    cluster.lose_disk(leader).await.unwrap();
    assert_eq!(fs::read_dir(cluster.dir(leader)).unwrap().count(), 0);
}

#[tokio::test]
async fn stopped_member_restarts_with_its_state() {
    quorate_test_dir::reserve_descriptors();
    let mut cluster = Cluster::start(1, |node, _| RAFT(node)).await.unwrap();
    let only = cluster.leader().await.unwrap();
    cluster[only].apply(receive(4)).await.unwrap();
    cluster.stop(only).await.unwrap();
    assert!(!cluster.is_running(only));
    cluster.restart(only).await.unwrap();
    assert_eq!(apples(&cluster, &cluster[only]).await, 4);
}

struct Shops {
    north: Shop,
    south: Shop,
}

#[tokio::test]
async fn member_is_replaced_in_two_groups() {
    quorate_test_dir::reserve_descriptors();
    let mut cluster = Cluster::start(3, |node, _| {
        let north = RAFT(node)?;
        let south = Replica::start(node, GroupId(2), Tuning::default(), Inventory::default())?;
        south.follow_members_of(&north);
        Ok(Shops { north, south })
    })
    .await
    .unwrap();
    let old = cluster.leader_of(|shops| &shops.south).await.unwrap();
    cluster[old].south.apply(receive(6)).await.unwrap();

    let new = cluster.add_member_to(|shops| &shops.north).await.unwrap();
    assert_eq!(new, NodeId(4));
    let removed = cluster.remove_member_from(old, |shops| &shops.north);
    removed.await.unwrap();
    let leader = cluster.leader_of(|shops| &shops.north).await.unwrap();
    assert_eq!(cluster[leader].north.voters(), others(&cluster, old));
    cluster.restart(new).await.unwrap();
    assert_eq!(apples(&cluster, &cluster[new].south).await, 6);
    assert_eq!(apples(&cluster, &cluster[new].north).await, 0);
}

#[tokio::test]
async fn protocol_with_fixed_members_refuses_a_removal() {
    let refused = cluster(ZAB).await.remove_member(NodeId(3)).await;
    assert!(matches!(
        refused,
        Err(ClusterError::Change(ChangeError::Unsupported(_)))
    ));
}

#[tokio::test]
async fn start_errors_name_their_cause() {
    quorate_test_dir::reserve_descriptors();
    let empty = Cluster::start(0, |_, _| Ok(())).await;
    assert!(matches!(empty, Err(ClusterError::NoMembers)));
    let failed = Cluster::<()>::start(2, |_, _| Err("no licence".into())).await;
    let expected = "the start function failed on member 1: no licence";
    assert_eq!(failed.err().unwrap().to_string(), expected);
    let panicked = Cluster::<()>::start(2, |_, _| panic!("on purpose")).await;
    assert!(matches!(panicked, Err(ClusterError::Panicked(NodeId(1)))));
}

#[tokio::test]
async fn timeout_names_the_faults_and_drop_deletes_the_files() {
    quorate_test_dir::reserve_descriptors();
    let parent = tempfile::tempdir().unwrap();
    let mut options = ClusterOptions::new(1);
    options.parent_dir = parent.path().to_owned();
    // A cluster of one is founded when its node opens.
    options.timeout = Duration::from_millis(50);
    let cluster = Cluster::start_with(options, |node, _| RAFT(node));
    let mut cluster = cluster.await.unwrap();
    cluster.crash(NodeId(1)).await.unwrap();
    assert_eq!(
        cluster.leader().await.unwrap_err().to_string(),
        "waited 50ms until a majority follows a leader; members that are down: [n1]; cut links: []"
    );
    cluster.restart(NodeId(1)).await.unwrap();
    drop(cluster);
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
}
