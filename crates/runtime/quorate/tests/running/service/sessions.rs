//! A session that expires while `apply` retries a command in it.

use crate::service::inventory::{Command, Goods, Inventory, Response};
use crate::service::{GROUP, Shop, apples, others, receive};
use quorate::internals::{LOG_BYTES_MIN, positions};
use quorate::testing::Cluster;
use quorate::{Replica, RequestError, Tuning};
use quorate_test_macros::simulated;

const MAX_SESSIONS: u32 = 5;

/// Makes all present sessions expire, and waits for a snapshot that lacks them.
async fn expire_sessions_and_cut_the_log(cluster: &Cluster<Shop>, leader: &Shop) {
    for _ in 0..MAX_SESSIONS {
        leader.new_session().await.unwrap();
    }
    let expired_at = leader.last_applied().await.unwrap();
    let item = "x".repeat(LOG_BYTES_MIN as usize / 16);
    for _ in 0..17 {
        let (item, pieces) = (item.clone(), 1);
        let long = Command::Receive(Goods { item, pieces });
        leader.apply(long).await.unwrap();
    }
    let is_cut = async || positions(leader).await.unwrap()[0] >= expired_at.0;
    cluster.wait_until("the log is cut", is_cut).await.unwrap();
}

/// The follower catches up from a snapshot, so it never sees the entry of its first attempt.
#[simulated(flavor = "current_thread")]
async fn a_command_is_not_applied_again_if_its_session_expires_before_the_retry() {
    let cluster = Cluster::start(3, |node, _| {
        let tuning = Tuning {
            max_sessions: MAX_SESSIONS,
            ..Tuning::default()
        };
        Ok(Replica::start(node, GROUP, tuning, Inventory::default())?)
    });
    let cluster = cluster.await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = others(&cluster, leader)[0];
    // This opens the follower's session.
    cluster[follower].apply(receive(1)).await.unwrap();

    cluster.cut_one_way(leader, follower);
    let mut applying = Box::pin(cluster[follower].apply(receive(10)));
    let expire = async {
        let is_applied = async || apples(&cluster, &cluster[leader]).await == 11;
        let applied = cluster.wait_until("the first attempt is applied", is_applied);
        applied.await.unwrap();
        expire_sessions_and_cut_the_log(&cluster, &cluster[leader]).await;
    };
    tokio::select! {
        result = &mut applying => panic!("the call has ended before its retry: {result:?}"),
        () = expire => cluster.heal_all(),
    }
    let result = applying.await;
    assert_eq!(apples(&cluster, &cluster[follower]).await, 11);
    assert_eq!(result, Err(RequestError::Unknown(None)));

    // The next command finds the session expired at its first attempt, so it can continue in a new one.
    let next = cluster[follower].apply(receive(100)).await;
    assert_eq!(next, Ok(Response::InStock(111)));
}
