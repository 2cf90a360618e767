//! A command that fails in the stores of all members, or of some.

use crate::stored::list::{Controls, POISON};
use crate::stored::{
    DEADLINE, Protocol, RAFT, Replica, append, assert_unready, cluster_of, numbers,
};
use quorate::replica::SessionId;
use quorate::stored::StoreOptions;
use quorate::testing::Cluster;
use quorate::{Index, NodeId, RequestError};
use quorate_test_macros::simulated;
use std::sync::Arc;
use tokio::time::timeout;

/// Submits the poison in a new session at the leader, whose store must fail. Returns the session and the command's index.
pub(super) async fn poison(cluster: &Cluster<Replica>) -> (SessionId, Index) {
    let leader = &cluster[cluster.leader().await.unwrap()];
    let session = leader.new_session().await.unwrap();
    let error = leader.apply_in(session, 1, POISON).await.unwrap_err();
    assert!(
        error.may_take_effect() && !error.is_retryable(),
        "{error:?}"
    );
    timeout(DEADLINE, leader.stopped()).await.unwrap();
    (session, leader.store_status().failed_command.unwrap())
}

pub(super) async fn restart_with(
    cluster: &mut Cluster<Replica>,
    controls: &Controls,
    ids: &[NodeId],
    index: Index,
) {
    for id in ids {
        controls.reject.lock().insert(*id, index);
        cluster.restart(*id).await.unwrap();
    }
}

async fn with_two_numbers(members: u32, protocol: Protocol) -> (Cluster<Replica>, Arc<Controls>) {
    let (cluster, controls) = cluster_of(members, protocol, StoreOptions::default()).await;
    append(&cluster, NodeId(1), 0..2).await;
    controls.poisoned.lock().extend(cluster.ids());
    (cluster, controls)
}

on_any_protocol!(a_command_is_skipped_once_it_has_failed_on_all_members);
async fn a_command_is_skipped_once_it_has_failed_on_all_members(protocol: Protocol) {
    let (mut cluster, controls) = with_two_numbers(3, protocol).await;
    let (ids, (session, index)) = (cluster.ids(), poison(&cluster).await);
    cluster.crash(ids[2]).await.unwrap();
    restart_with(&mut cluster, &controls, &ids[..2], index).await;
    assert_unready(&cluster, ids[0], "with the option `reject`: 3").await;

    // The promise outlasts the option, and binds a program in which the command works.
    controls.reject.lock().clear();
    controls.poisoned.lock().remove(&ids[0]);
    cluster.lose_power(ids[0]).await.unwrap();
    cluster.restart(ids[0]).await.unwrap();
    assert_unready(&cluster, ids[0], "with the option `reject`: 3").await;

    restart_with(&mut cluster, &controls, &ids[2..], index).await;
    for id in cluster.ids() {
        assert_eq!(numbers(&cluster, id).await, [0, 1]);
    }
    append(&cluster, ids[0], 2..3).await;

    // A member that needs an image never meets the command.
    controls.reject.lock().clear();
    cluster.lose_service_dir(ids[1]).await.unwrap();
    cluster.restart(ids[1]).await.unwrap();
    for id in cluster.ids() {
        assert_eq!(numbers(&cluster, id).await, [0, 1, 2]);
        let retry = cluster[id].apply_in(session, 1, POISON).await;
        assert_eq!(retry, Err(RequestError::Rejected));
    }
}

#[simulated(flavor = "current_thread")]
async fn a_command_that_any_member_has_applied_is_kept() {
    let (mut cluster, controls) = with_two_numbers(3, RAFT).await;
    let leader = cluster.leader().await.unwrap();
    let mut failing = cluster.ids();
    let immune = failing.remove(leader.0 as usize % 3);
    controls.poisoned.lock().remove(&immune);
    let (_, index) = poison(&cluster).await;
    restart_with(&mut cluster, &controls, &failing, index).await;
    for id in cluster.ids() {
        assert_eq!(numbers(&cluster, id).await, [0, 1, POISON]);
    }
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_wrong_index_skips_nothing() {
    let (mut cluster, controls) = with_two_numbers(1, RAFT).await;
    let (ids, (_, index)) = (cluster.ids(), poison(&cluster).await);
    // The entry before the poison has opened its session, and the one before that has appended 1.
    restart_with(&mut cluster, &controls, &ids, Index(index.0 - 2)).await;
    timeout(DEADLINE, cluster[ids[0]].stopped()).await.unwrap();
    assert_eq!(cluster[ids[0]].store_status().failed_command, Some(index));
    restart_with(&mut cluster, &controls, &ids, index).await;
    assert_eq!(numbers(&cluster, ids[0]).await, [0, 1]);
}

#[simulated(flavor = "current_thread")]
async fn a_replay_leaves_the_index_of_its_command_to_the_next_start() {
    let (mut cluster, controls) = with_two_numbers(1, RAFT).await;
    let id = NodeId(1);
    let last = cluster[id].store_status().applied;
    controls
        .apply_millis
        .store(10_000, std::sync::atomic::Ordering::Relaxed);
    cluster.restart(id).await.unwrap();
    let file = cluster.node(id).options().data.join("images-1/applying");
    let names_last = async || std::fs::read(&file).is_ok_and(|it| it == last.0.to_le_bytes());
    cluster
        .wait_until("the file has the index", names_last)
        .await
        .unwrap();
    assert_eq!(numbers(&cluster, id).await, [0, 1]);
    assert!(!file.exists());
}
