//! The log ends: what a member keeps is in proportion to what is stored.

use crate::support::Cluster;
use quorate::protocol::storage::{Disk, Options, RecordLog};
use quorate::{GroupId, NodeId};
use std::path::Path;
use std::time::Duration;

const MIB: usize = 1 << 20;

/// Much more than a member keeps, for one key.
const WRITES: usize = 40;

/// The bytes of the records that a member reads at its next start.
fn recorded(data: &Path) -> usize {
    let log = RecordLog::open(&data.join("data"), Options::default(), Disk::real()).unwrap();
    let mut bytes = 0;
    let replayed = log.replay(GroupId(1), &mut |record| {
        bytes += record.len();
        Ok(())
    });
    replayed.unwrap();
    log.close().unwrap();
    bytes
}

async fn write_again_and_again(cluster: &Cluster) {
    let client = cluster.client().await;
    for number in 0..WRITES {
        client.put("a", vec![number as u8; MIB]).await.unwrap();
    }
}

async fn check_value(cluster: &Cluster) {
    let client = cluster.client().await;
    let value = client.get("a").await.unwrap().unwrap().value;
    assert_eq!(value, vec![WRITES as u8 - 1; MIB]);
}

/// Waits until all members have applied what the leader has.
async fn all_applied(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let there = async {
        let applied = || {
            cluster
                .members()
                .map(|member| member.replica.status().applied)
        };
        while applied().min() < Some(leader.replica.status().applied) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let there = tokio::time::timeout(Duration::from_secs(60), there).await;
    there.expect("all members have the leader's state");
}

#[tokio::test]
async fn a_key_that_is_written_again_and_again_takes_the_room_of_one() {
    let cluster = Cluster::start().await;
    write_again_and_again(&cluster).await;
    all_applied(&cluster).await;
    let data = cluster.stop_and_keep().await;
    for member in &data {
        let recorded = recorded(member.path());
        assert!(recorded < WRITES * MIB / 2, "{recorded} bytes");
    }
    let cluster = Cluster::start_on(data).await;
    check_value(&cluster).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_member_that_was_away_takes_over_the_state() {
    let mut cluster = Cluster::start().await;
    cluster.leader().await;
    cluster.stop_member(NodeId(3)).await;
    write_again_and_again(&cluster).await;
    let cluster = cluster.restart().await;
    all_applied(&cluster).await;
    check_value(&cluster).await;
    let data = cluster.stop_and_keep().await;
    let recorded = recorded(data[2].path());
    assert!(recorded < WRITES * MIB / 2, "{recorded} bytes");
    // Its own disk is enough for the next start.
    let cluster = Cluster::start_on(data).await;
    all_applied(&cluster).await;
    check_value(&cluster).await;
    cluster.stop().await;
}
