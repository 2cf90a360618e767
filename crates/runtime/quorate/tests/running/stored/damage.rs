//! Stored groups whose record log is damaged.

use crate::stored::{Protocol, Replica, append, cluster, numbers, outrun, roles, short_log};
use quorate::NodeId;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;
use tokio::time::sleep;

/// Flips a bit in the records of the last frame but `skipped` that the group has written at member `id`.
fn damage(cluster: &Cluster<Replica>, id: NodeId, skipped: usize) {
    let node = cluster.dir(id).with_file_name("node");
    let log_id = &fs::read(node.join("log-id")).unwrap()[8..16];
    let files = fs::read_dir(node.join("segments")).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let logs = files.filter(|path| path.extension().is_some_and(|it| it == "raftlog"));
    let path = logs.max().unwrap();
    let bytes = fs::read(&path).unwrap();
    // The storage crate's `frame.rs` has the layout.
    let is_frame = |it: &[u8]| it[8..16] == *log_id && it[40..48] == 1_u64.to_le_bytes();
    let frames = bytes.windows(57).enumerate().filter(|(_, it)| is_frame(it));
    let offset = frames.rev().nth(skipped).unwrap().0 + 56;
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(&[bytes[offset] ^ 1], offset as u64)
        .unwrap();
}

async fn a_damaged_log_is_repaired_at_the_start(protocol: Protocol) {
    let (mut cluster, _) = cluster(protocol, short_log()).await;
    let (leader, follower) = roles(&cluster).await;
    let next = outrun(&cluster, 0).await;
    append(&cluster, leader, next..next + 3).await;
    sleep(Duration::from_secs(1)).await;
    cluster.crash(follower).await.unwrap();
    damage(&cluster, follower, 0);
    cluster.restart(follower).await.unwrap();
    assert_eq!(cluster.node(follower).damage_stats().peer_repairs, 1);
    // The repaired member is one of a majority now.
    cluster.crash(leader).await.unwrap();
    assert_eq!(
        numbers(&cluster, follower).await,
        Vec::from_iter(0..next + 3)
    );
}
on_each_protocol!(a_damaged_log_is_repaired_at_the_start);

async fn running_members_heal_a_record_that_is_damaged_on_all_of_them(protocol: Protocol) {
    let (mut cluster, _) = cluster(protocol, StoreOptions::default()).await;
    let (leader, _) = roles(&cluster).await;
    append(&cluster, leader, 0..10).await;
    sleep(Duration::from_secs(1)).await;
    for id in cluster.ids() {
        damage(&cluster, id, 2);
    }
    sleep(Duration::from_secs(16)).await;
    for id in cluster.ids() {
        assert_eq!(cluster.node(id).damage_stats().local_repairs, 1, "{id}");
        cluster.lose_power(id).await.unwrap();
    }
    for id in cluster.ids() {
        cluster.restart(id).await.unwrap();
    }
    assert_eq!(numbers(&cluster, leader).await, Vec::from_iter(0..10));
}
on_any_protocol!(running_members_heal_a_record_that_is_damaged_on_all_of_them);
