//! Stores that have commands which the logs have lost.

use crate::stored::{DEADLINE, Protocol, RAFT, Replica, append, cluster_of, numbers};
use quorate::NodeId;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use quorate_test_macros::simulated;
use std::fs;
use std::path::Path;
use std::process::Command;

const FIRST: NodeId = NodeId(1);

fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    assert!(
        Command::new("cp")
            .arg("-r")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

/// A stopped cluster that has applied 13 numbers, and whose logs were then rolled back to the first five. A member's store is
/// rolled back too, unless `keeps` returns true for that member.
async fn rolled_back(
    members: u32,
    protocol: Protocol,
    keeps: fn(NodeId) -> bool,
) -> Cluster<Replica> {
    let (mut cluster, _) = cluster_of(members, protocol, StoreOptions::default()).await;
    let copies = tempfile::tempdir().unwrap();
    for (is_saved, written) in [(true, 0..5), (false, 5..13)] {
        for id in cluster.ids() {
            if !cluster.is_running(id) {
                cluster.restart(id).await.unwrap();
            }
        }
        cluster[FIRST].ready(DEADLINE).await.unwrap();
        append(&cluster, FIRST, written).await;
        for id in cluster.ids() {
            numbers(&cluster, id).await;
        }
        for id in cluster.ids() {
            cluster.stop(id).await.unwrap();
            let store = (!keeps(id)).then(|| cluster.dir(id));
            let dirs = [cluster.dir(id).with_file_name("node")]
                .into_iter()
                .chain(store);
            for (number, dir) in dirs.enumerate() {
                let saved = copies.path().join(format!("{id}-{number}"));
                match is_saved {
                    true => copy(&dir, &saved),
                    false => copy(&saved, &dir),
                }
            }
        }
    }
    cluster
}

async fn assert_stops(replica: &Replica) {
    tokio::time::timeout(DEADLINE, replica.stopped())
        .await
        .unwrap();
    let fault = replica.store_status().fault.unwrap();
    assert!(fault.contains("ahead of the log"), "{fault}");
}

on_each_protocol!(no_request_is_served_if_all_logs_were_rolled_back);
async fn no_request_is_served_if_all_logs_were_rolled_back(protocol: Protocol) {
    for members in [1, 3] {
        let mut cluster = rolled_back(members, protocol, |_| true).await;
        for id in cluster.ids() {
            cluster.restart(id).await.unwrap();
        }
        let refused = cluster[FIRST].apply(100).await.unwrap_err();
        assert!(
            refused.to_string().contains("ahead of the log"),
            "{refused}"
        );
        assert_stops(&cluster[FIRST]).await;
        if members > 1 {
            assert!(cluster[NodeId(2)].ready(DEADLINE).await.is_err());
            assert_stops(&cluster[NodeId(2)]).await;
        }
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_store_stops_if_the_others_have_reused_its_indices() {
    let mut cluster = rolled_back(3, RAFT, |id| id == FIRST).await;
    let others = [NodeId(2), NodeId(3)];
    for id in others {
        cluster.restart(id).await.unwrap();
    }
    cluster[others[0]].ready(DEADLINE).await.unwrap();
    append(&cluster, others[0], 100..120).await;
    cluster.restart(FIRST).await.unwrap();
    assert_stops(&cluster[FIRST]).await;

    // The fault advises this.
    cluster.stop(FIRST).await.unwrap();
    fs::remove_file(cluster.dir(FIRST).join("list")).unwrap();
    cluster.restart(FIRST).await.unwrap();
    assert_eq!(
        numbers(&cluster, FIRST).await,
        Vec::from_iter((0..5).chain(100..120))
    );
}
