//! Members that are killed, stopped or cut off while clients work.

use super::Workload;
use crate::cluster::{Cluster, Setup};
use crate::nemesis::{Fault, Nemesis};
use rustix::process::Signal;
use std::time::Duration;

/// One leader is killed, and the next one loses power. The first one is then needed for a majority.
pub async fn a_killed_leader_takes_nothing_with_it_and_returns(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let first = cluster.leader().await;
    let workload = Workload::start(&cluster);
    workload.more(50).await;
    cluster.kill(first.id);

    let second = cluster.leader_after(first.term).await;
    assert_ne!(second.id, first.id);
    workload.more(50).await;
    cluster.start_member(first.id);
    workload.more(20).await;
    cluster.lose_power(second.id);
    workload.more(50).await;
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// All members are killed at the same moment, twice.
pub async fn all_members_killed_at_once_have_everything_when_they_return(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let workload = Workload::start(&cluster);
    workload.more(50).await;
    for _ in 0..2 {
        for id in cluster.ids() {
            cluster.kill(id);
        }
        for id in cluster.ids() {
            cluster.start_member(id);
        }
        workload.more(50).await;
    }
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// Each member, the leader first, is stopped by SIGTERM and started again.
pub async fn a_rolling_restart_under_load_loses_nothing(setup: Setup) {
    let mut cluster = Cluster::start(setup);
    let leader = cluster.leader().await.id;
    let workload = Workload::start(&cluster);
    for id in [leader].into_iter().chain(cluster.others(leader)) {
        workload.more(20).await;
        cluster.signal(id, Signal::TERM);
        assert_eq!(cluster.ended(id).await.code, Some(0));
        workload.more(20).await;
        cluster.start_member(id);
        cluster.caught_up(id, cluster.applied().await).await;
    }
    workload.verify(&cluster).await;
    cluster.finish().await;
}

/// The leader and a follower are cut off from their peers but not from clients, and a leader is paused. Then only the
/// link between the leader and one follower fails.
pub async fn a_partitioned_or_paused_member_serves_no_stale_read(setup: Setup) {
    let mut nemesis = Nemesis::start_with(setup);
    let workload = Workload::start(&nemesis.cluster);
    for (fault, hits_leader) in [
        (Fault::Partition, true),
        (Fault::Partition, false),
        (Fault::Pause, true),
    ] {
        workload.more(20).await;
        let leader = nemesis.cluster.leader().await.id;
        let id = if hits_leader {
            leader
        } else {
            nemesis.cluster.others(leader)[0]
        };
        nemesis.during(fault, id, workload.more(50)).await;
    }
    let cluster = nemesis.cluster;
    let leader = cluster.leader().await.id;
    let follower = cluster.others(leader)[0];
    cluster.links(leader, &[follower]).cut(true);
    // The follower needs an election timeout to miss its leader.
    tokio::time::sleep(Duration::from_secs(2)).await;
    workload.more(50).await;
    cluster.links(leader, &[follower]).cut(false);
    workload.more(50).await;
    cluster.caught_up(follower, cluster.applied().await).await;
    workload.verify(&cluster).await;
    cluster.finish().await;
}
