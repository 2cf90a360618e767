//! Members whose syncs take longer than the election timeout. `strace` delays the syncs; without it the tests report a skip.

use super::Workload;
use crate::cluster::{Cluster, Setup};
use crate::disks::slow_down;
use crate::wait::DEADLINE;
use quorate_kv::ClientOptions;
use std::time::Duration;

const SKIPPED: &str = "slow disks (syncs are not delayed)";

/// The leader steps down, although it still sends heartbeats.
pub async fn a_leader_with_the_only_slow_disk_is_replaced(setup: Setup) {
    let cluster = Cluster::start(setup);
    let workload = Workload::start(&cluster);
    workload.more(100).await;
    let leader = cluster.leader().await;
    if let Some(_slow) = slow_down(&cluster, leader.id, Duration::from_secs(3), SKIPPED) {
        cluster.leader_after(leader.term).await;
        workload.more(100).await;
    }
    cluster.caught_up(leader.id, cluster.applied().await).await;
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// Every vote takes longer than the longest election timeout, so an election ends only if timers wait for the disks.
pub async fn disks_slower_than_the_election_timeout_still_elect_and_serve(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let client = cluster.client(ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: Duration::from_secs(10),
        ..ClientOptions::default()
    });
    client.put("before", "fast").await.unwrap();
    let leader = cluster.leader().await.id;
    let delay = Duration::from_millis(u64::from(setup.election_ticks[1]) * 10 + 200);
    let mut slow = Vec::new();
    for id in cluster.others(leader) {
        slow.extend(slow_down(&cluster, id, delay, SKIPPED));
    }
    cluster.kill(leader);
    client.put("after", "slow").await.unwrap();
    assert_eq!(client.get("before").await.unwrap().unwrap().value, "fast");
    drop(slow);
    cluster.finish().await;
}
