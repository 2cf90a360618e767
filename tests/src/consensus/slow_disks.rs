//! Members whose syncs take longer than the election timeout.

use super::Workload;
use crate::cluster::{Cluster, Setup};
use crate::wait::DEADLINE;
use quorate_kv::ClientOptions;
use std::time::Duration;

/// The leader steps down, although it still sends heartbeats.
pub async fn a_leader_with_the_only_slow_disk_is_replaced(setup: Setup) {
    let cluster = Cluster::start(setup);
    let workload = Workload::start(&cluster);
    workload.more(20).await;
    let leader = cluster.leader().await;
    cluster.host(leader.id).slow_disk(Duration::from_secs(3));
    cluster.leader_after(leader.term).await;
    workload.more(20).await;
    cluster.host(leader.id).slow_disk(Duration::ZERO);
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
    let slow = Vec::from_iter(
        cluster
            .others(leader)
            .into_iter()
            .map(|id| cluster.host(id)),
    );
    slow.iter().for_each(|host| host.slow_disk(delay));
    cluster.kill(leader);
    client.put("after", "slow").await.unwrap();
    assert_eq!(client.get("before").await.unwrap().unwrap().value, "fast");
    slow.iter().for_each(|host| host.slow_disk(Duration::ZERO));
    cluster.finish().await;
}
