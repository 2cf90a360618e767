//! The choice of a leader when stores are slow, stuck or have failed, also in resting groups.

use crate::stored::list::{Controls, List};
use crate::stored::{DEADLINE, GROUP, RAFT, Replica, append, cluster, numbers};
use quorate::replica::RoleName;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use quorate::{GroupId, NodeId};
use quorate_test_macros::simulated;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

const STALL_TIMEOUT: Duration = Duration::from_secs(6);

fn leads(replica: &Replica) -> bool {
    replica.status().role == RoleName::Leader
}

/// Enough groups to rest. Returns the leader of the first one, and the controls of each member's store in that group.
async fn resting() -> (
    Cluster<Vec<Replica>>,
    NodeId,
    BTreeMap<NodeId, Arc<Controls>>,
) {
    quorate_test_dir::reserve_descriptors();
    let controls = BTreeMap::from(crate::NODES.map(|id| (id, Arc::<Controls>::default())));
    let shared = controls.clone();
    let cluster = Cluster::start(3, move |node, dir| {
        let start = |group: u64| {
            let dir = dir.join(group.to_string());
            std::fs::create_dir_all(&dir)?;
            let controls = (group == GROUP.0).then(|| shared[&node.id()].clone());
            let store = List::open(&dir, node.id(), controls.unwrap_or_default())?;
            let mut options = StoreOptions::default();
            options.stall_timeout = STALL_TIMEOUT;
            Ok(RAFT(node, GroupId(group), options, store)?)
        };
        (1..=9).map(start).collect()
    });
    let cluster: Cluster<Vec<Replica>> = cluster.await.unwrap();
    for replica in cluster.running().flat_map(|(_, replicas)| replicas) {
        replica.ready(DEADLINE).await.unwrap();
    }
    sleep(Duration::from_secs(6)).await;
    let leader = cluster.leader_of(|replicas| &replicas[0]).await.unwrap();
    (cluster, leader, controls)
}

#[simulated(flavor = "current_thread")]
async fn a_resting_leader_with_a_stuck_store_is_replaced() {
    let (cluster, leader, controls) = resting().await;
    let other = NodeId(leader.0 % 3 + 1);
    controls[&leader].blocked.store(leader.0.into(), Relaxed);
    cluster[other][0].apply(1).await.unwrap();
    let is_replaced = async || {
        cluster
            .running()
            .any(|(id, it)| id != leader && leads(&it[0]))
    };
    cluster
        .wait_until("another member leads", is_replaced)
        .await
        .unwrap();
    controls[&leader].blocked.store(0, Relaxed);
    cluster[leader][0].ready(DEADLINE).await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_resting_leader_steps_down_if_the_stores_of_its_followers_are_stuck_or_fail() {
    for fails in [false, true] {
        let (cluster, leader, controls) = resting().await;
        let followers = || controls.iter().filter(|(id, _)| **id != leader);
        for (id, controls) in followers() {
            controls.blocked.store(id.0.into(), Relaxed);
            controls.failing.store(id.0.into(), Relaxed);
        }
        cluster[leader][0].apply(1).await.unwrap();
        sleep(STALL_TIMEOUT / 2).await;
        let release = || followers().for_each(|(_, it)| it.blocked.store(0, Relaxed));
        if fails {
            release();
        }
        let has_stepped_down = async || !leads(&cluster[leader][0]);
        cluster
            .wait_until("the leader steps down", has_stepped_down)
            .await
            .unwrap();
        release();
    }
}

#[simulated(flavor = "current_thread")]
async fn the_leadership_waits_for_a_store_that_lags() {
    let (mut cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let [preferred, second, third] = crate::NODES;
    cluster.stop(preferred).await.unwrap();
    cluster.leader().await.unwrap();
    append(&cluster, second, 0..100).await;
    controls.slow.store(preferred.0.into(), Relaxed);
    controls.apply_millis.store(200, Relaxed);
    cluster.restart(preferred).await.unwrap();
    for id in [second, third] {
        cluster.node(id).balance_leaders();
    }
    sleep(Duration::from_secs(8)).await;
    let leader = cluster.leader().await.unwrap();
    assert_ne!(leader, preferred);
    // Among equals, Raft would choose the lowest id.
    cluster[leader].as_leader().hand_over(None).await.unwrap();
    assert_ne!(cluster.leader().await.unwrap(), preferred);
    assert!(cluster[preferred].store_status().backlog_bytes > 0);

    numbers(&cluster, preferred).await;
    let is_back = async || leads(&cluster[preferred]);
    cluster
        .wait_until("the preferred voter leads", is_back)
        .await
        .unwrap();
}
