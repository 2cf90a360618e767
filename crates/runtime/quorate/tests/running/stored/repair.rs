//! Stores that differ, are damaged or have failed.

use crate::stored::list::{Controls, List};
use crate::stored::{
    DEADLINE, GROUP, Protocol, RAFT, Replica, append, assert_unready, cluster, cluster_of,
    cluster_with, numbers, outrun, roles, short_log,
};
use quorate::NodeId;
use quorate::stored::{Damaged, StoreOptions};
use quorate::testing::Cluster;
use quorate_test_macros::simulated;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn compared(members: u32, protocol: Protocol) -> (Cluster<Replica>, Arc<Controls>) {
    let controls = Controls {
        has_checksums: true,
        ..Controls::default()
    };
    cluster_with(controls, members, protocol, StoreOptions::default()).await
}

async fn wait_for_images(cluster: &Cluster<Replica>, id: NodeId, images: u64) {
    let is_repaired = async || {
        let status = cluster[id].store_status();
        status.imported_images == images && status.damage.is_none()
    };
    cluster
        .wait_until("the store is replaced", is_repaired)
        .await
        .unwrap();
}

on_any_protocol!(a_store_that_differs_is_replaced_even_at_the_leader);
async fn a_store_that_differs_is_replaced_even_at_the_leader(protocol: Protocol) {
    let (cluster, controls) = compared(3, protocol).await;
    let (leader, follower) = roles(&cluster).await;
    for (number, wrong) in [(0, follower), (1, leader)] {
        controls.skewed.store(wrong.0.into(), Relaxed);
        append(&cluster, follower, number..number + 1).await;
        wait_for_images(&cluster, wrong, 1).await;
        assert_eq!(numbers(&cluster, wrong).await, Vec::from_iter(0..=number));
        let all_agree = async || {
            cluster
                .running()
                .all(|(_, it)| it.comparison().unwrap().describe().is_none())
        };
        cluster
            .wait_until("the stores agree", all_agree)
            .await
            .unwrap();
    }
    assert_eq!(controls.imports.load(Relaxed), 2);
}

#[simulated(flavor = "current_thread")]
async fn stores_are_compared_under_load_without_a_false_alarm() {
    let (cluster, controls) = compared(3, RAFT).await;
    let (leader, follower) = roles(&cluster).await;
    // The stores then end their batches at different commands.
    controls.slow.store(follower.0.into(), Relaxed);
    controls.apply_millis.store(20, Relaxed);
    let write = async || {
        tokio::join!(
            append(&cluster, leader, 0..2),
            append(&cluster, leader, 2..4)
        );
        sleep(Duration::from_millis(100)).await;
    };
    let is_compared = async || {
        write().await;
        cluster[follower].comparison().unwrap().rounds >= 2
    };
    cluster
        .wait_until("the stores were compared", is_compared)
        .await
        .unwrap();
    assert_eq!(cluster[follower].comparison().unwrap().describe(), None);
    assert_eq!(controls.imports.load(Relaxed), 0);

    controls.skewed.store(follower.0.into(), Relaxed);
    let is_repaired = async || {
        write().await;
        cluster[follower].store_status().imported_images == 1
    };
    cluster
        .wait_until("the store is replaced", is_repaired)
        .await
        .unwrap();
    assert_eq!(
        numbers(&cluster, follower).await,
        numbers(&cluster, leader).await
    );
}

#[simulated(flavor = "current_thread")]
async fn no_store_is_replaced_unless_a_majority_agrees() {
    let (cluster, controls) = compared(2, RAFT).await;
    controls.skewed.store(2, Relaxed);
    append(&cluster, NodeId(1), 0..1).await;
    sleep(Duration::from_secs(15)).await;
    assert_eq!(
        cluster[NodeId(1)].comparison().unwrap().disputed,
        cluster.ids()
    );
    assert_eq!(controls.imports.load(Relaxed), 0);
}

on_any_protocol!(damage_is_repaired_wherever_it_is_found, or_real_time);
async fn damage_is_repaired_wherever_it_is_found(protocol: Protocol) {
    let (mut cluster, controls) = cluster(protocol, short_log()).await;
    let (leader, follower) = roles(&cluster).await;
    let next = outrun(&cluster, 0).await;

    controls.damaged.lock().insert(follower);
    append(&cluster, leader, next..next + 1).await;
    wait_for_images(&cluster, follower, 1).await;

    cluster[follower].report_damage(&Damaged::new("a read has failed"));
    wait_for_images(&cluster, follower, 2).await;

    cluster.crash(follower).await.unwrap();
    controls.damaged.lock().insert(follower);
    cluster.restart(follower).await.unwrap();
    wait_for_images(&cluster, follower, 1).await;

    cluster.lose_service_dir(follower).await.unwrap();
    cluster.restart(follower).await.unwrap();
    cluster.ready(follower).await.unwrap();
    cluster.crash(leader).await.unwrap();
    assert_eq!(numbers(&cluster, follower).await, Vec::from_iter(0..=next));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn the_last_copies_are_never_overwritten() {
    for members in [1, 3] {
        let (mut cluster, controls) = cluster_of(members, RAFT, StoreOptions::default()).await;
        let first = NodeId(1);
        append(&cluster, first, 0..3).await;
        for (_, replica) in cluster.running() {
            replica.report_damage(&Damaged::new("a read has failed"));
        }
        let why = if members == 1 {
            "no other member"
        } else {
            "the last attempt failed"
        };
        assert_unready(&cluster, first, why).await;
        assert_unready(&cluster, first, "a read has failed").await;
        assert!(cluster[first].query_local(|_| ()).await.is_err());
        assert_eq!(controls.imports.load(Relaxed), 0);

        for id in cluster.ids() {
            cluster.restart(id).await.unwrap();
        }
        assert_eq!(numbers(&cluster, first).await, [0, 1, 2]);
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_failed_group_starts_again_on_its_running_node() {
    quorate_test_dir::reserve_descriptors();
    let controls = Arc::new(Controls::default());
    let shared = controls.clone();
    let cluster = Cluster::start(3, move |node, dir| {
        let store = List::open(dir, node.id(), shared.clone())?;
        Ok((
            RAFT(node, GROUP, short_log(), store)?,
            tokio::runtime::Handle::current(),
        ))
    });
    let cluster = cluster.await.unwrap();
    let (healthy, (failing, runtime)) = (&cluster[NodeId(1)].0, &cluster[NodeId(2)]);
    failing.ready(DEADLINE).await.unwrap();
    controls.failing.store(2, Relaxed);
    let session = healthy.new_session().await.unwrap();
    let write = async |number| {
        let attempt = async || healthy.apply_in(session, number, number).await.ok();
        cluster
            .wait_for("the write is answered", attempt)
            .await
            .unwrap();
    };
    write(1).await;
    timeout(DEADLINE, failing.stopped()).await.unwrap();
    assert!(failing.store_error().unwrap().is::<std::io::Error>());
    write(2).await;

    controls.failing.store(0, Relaxed);
    failing.node().stop_group(GROUP).await.unwrap();
    let again = {
        let _runtime = runtime.enter();
        let store = List::open(&cluster.dir(NodeId(2)), NodeId(2), controls.clone()).unwrap();
        RAFT(failing.node(), GROUP, short_log(), store).unwrap()
    };
    // The new replica is one of a majority now.
    cluster.isolate(NodeId(3));
    write(3).await;
    again.ready(DEADLINE).await.unwrap();
    assert_eq!(
        again.query(|it| it.state.numbers.clone()).await.unwrap(),
        [1, 2, 3]
    );
    assert!(failing.apply(4).await.is_err());
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn an_export_neither_fills_the_disk_nor_holds_up_a_shutdown() {
    let (mut cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let (leader, follower) = roles(&cluster).await;
    controls.image_bytes.store(1 << 50, Relaxed);
    cluster[follower].report_damage(&Damaged::new("a read has failed"));
    assert_unready(&cluster, follower, "would fill its disk").await;
    assert!(controls.exports.lock().is_empty());

    controls.blocked_exports.lock().extend(cluster.ids());
    controls.image_bytes.store(0, Relaxed);
    let source = cluster.wait_for("an export begins", async || controls.exports.lock().pop());
    let source = source.await.unwrap();
    timeout(DEADLINE, cluster.stop(source))
        .await
        .unwrap()
        .unwrap();
    cluster.restart(source).await.unwrap();
    controls.blocked_exports.lock().clear();
    wait_for_images(&cluster, follower, 1).await;
    cluster.ready(leader).await.unwrap();
}

#[simulated(flavor = "current_thread")]
async fn a_copy_of_a_wrong_store_does_not_outvote_the_right_one() {
    let (mut cluster, controls) = compared(3, RAFT).await;
    let (right, wrong) = roles(&cluster).await;
    let new = cluster
        .ids()
        .into_iter()
        .find(|id| ![right, wrong].contains(id))
        .unwrap();
    cluster.lose_service_dir(new).await.unwrap();
    controls.skewed.store(wrong.0.into(), Relaxed);
    append(&cluster, wrong, 0..1).await;
    cluster.cut(right, new);
    cluster.restart(new).await.unwrap();
    wait_for_images(&cluster, new, 1).await;
    cluster.heal_all();
    assert_eq!(numbers(&cluster, new).await, [0, 0]);

    // The member remembers its source across a restart.
    for number in 1..3 {
        sleep(Duration::from_secs(15)).await;
        append(&cluster, right, number..number + 1).await;
        cluster.restart(new).await.unwrap();
    }
    assert_eq!(numbers(&cluster, right).await, [0, 1, 2]);
    assert_eq!(cluster[right].comparison().unwrap().disputed, cluster.ids());
}

#[simulated(flavor = "current_thread")]
async fn a_repaired_store_votes_again_once_it_is_confirmed() {
    let (cluster, controls) = compared(3, RAFT).await;
    for wrong in cluster.ids() {
        controls.skewed.store(wrong.0.into(), Relaxed);
        let number = u64::from(wrong.0);
        append(&cluster, wrong, number..number + 1).await;
        wait_for_images(&cluster, wrong, 1).await;
        sleep(Duration::from_secs(12)).await;
    }
    assert_eq!(numbers(&cluster, NodeId(3)).await, [1, 2, 3]);
}

#[simulated(flavor = "current_thread")]
async fn damage_in_all_checksums_is_reported_and_stops_no_member() {
    let (cluster, controls) = compared(3, RAFT).await;
    let (leader, follower) = roles(&cluster).await;
    controls.decayed.lock().extend(cluster.ids());
    sleep(Duration::from_secs(20)).await;
    append(&cluster, follower, 0..1).await;
    for (_, replica) in cluster.running() {
        let kinds = Vec::from_iter(replica.findings().iter().map(|it| it.kind));
        assert_eq!(kinds, ["store_uncompared"]);
    }

    controls.decayed.lock().remove(&leader);
    wait_for_images(&cluster, follower, 1).await;
    assert_eq!(numbers(&cluster, follower).await, [0]);
    assert_eq!(cluster[follower].store_status().checksum_error, None);
}
