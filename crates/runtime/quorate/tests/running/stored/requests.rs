//! Commands, retries and reads, with slow and failing stores.

use crate::stored::{DEADLINE, Protocol, RAFT, append, cluster, numbers, outrun, roles, short_log};
use quorate::RequestError;
use quorate::replica::{NotReady, Outcome};
use quorate::stored::StoreOptions;
use quorate::task;
use quorate_test_macros::simulated;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

on_any_protocol!(a_restart_replays_only_the_end_and_a_retry_gets_its_first_answer);
async fn a_restart_replays_only_the_end_and_a_retry_gets_its_first_answer(protocol: Protocol) {
    let (mut cluster, controls) = cluster(protocol, short_log()).await;
    let (_, follower) = roles(&cluster).await;
    let early = cluster[follower].new_session().await.unwrap();
    cluster[follower].apply_in(early, 1, 0).await.unwrap();
    let last = outrun(&cluster, 1).await;
    let late = cluster[follower].new_session().await.unwrap();
    cluster[follower].apply_in(late, 1, last).await.unwrap();

    for id in cluster.ids() {
        cluster.crash(id).await.unwrap();
    }
    controls.applied.lock().clear();
    for id in cluster.ids() {
        cluster.restart(id).await.unwrap();
    }
    for (id, replica) in cluster.running() {
        replica.ready(DEADLINE).await.unwrap();
        assert_eq!(
            replica.apply_in(early, 1, 0).await,
            Ok(Outcome::Repeated(1))
        );
        assert_eq!(
            replica.apply_in(late, 1, last).await,
            Ok(Outcome::Repeated(last + 1))
        );
        assert_eq!(numbers(&cluster, id).await, Vec::from_iter(0..=last));
        let replayed = controls.applied.lock().get(&id).copied().unwrap_or(0);
        assert!(replayed < last / 2, "{replayed} of {last} commands");
    }
}

on_any_protocol!(a_slow_store_causes_no_election_and_no_failure);
async fn a_slow_store_causes_no_election_and_no_failure(protocol: Protocol) {
    let mut options = StoreOptions::default();
    // Shorter than the work that waits for each store.
    options.tuning.election_ticks = 180..=200;
    let (cluster, controls) = cluster(protocol, options).await;
    let (ids, mut answers) = (cluster.ids(), Vec::new());
    let term = cluster[cluster.leader().await.unwrap()].status().term;
    // The store needs two seconds for one command of each caller.
    let (many, short): (usize, _) = if crate::is_scaled_up() {
        (1000, 2)
    } else {
        (250, 8)
    };
    for (callers, commands, millis) in [(many, 2, short), (32, 1, 200)] {
        controls.apply_millis.store(millis, Relaxed);
        let calls = (0..callers).map(|caller| {
            let replica = cluster[ids[caller % 3]].clone();
            async move {
                let mut answers = Vec::new();
                for _ in 0..commands {
                    answers.push(replica.apply(caller as u64).await.unwrap());
                }
                answers
            }
        });
        answers.extend(calls.collect::<JoinSet<_>>().join_all().await.concat());
    }
    answers.sort_unstable();
    assert_eq!(answers, Vec::from_iter(1..=2 * many as u64 + 32));
    assert!(cluster.running().all(|(_, it)| it.status().term == term));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_read_waits_for_the_store_of_its_member() {
    let (cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let (leader, follower) = roles(&cluster).await;
    controls.blocked.store(follower.0.into(), Relaxed);
    append(&cluster, leader, 0..3).await;
    let stale = cluster[follower].query_local(|it| it.state.numbers.len());
    assert_eq!(stale.await, Ok(0));
    let mut read = Box::pin(cluster[follower].query(|it| it.state.numbers.clone()));
    assert!(
        timeout(Duration::from_millis(500), &mut read)
            .await
            .is_err()
    );
    controls.blocked.store(0, Relaxed);
    assert_eq!(read.await, Ok(vec![0, 1, 2]));
}

on_any_protocol!(the_backlog_of_a_stuck_follower_is_bounded);
async fn the_backlog_of_a_stuck_follower_is_bounded(protocol: Protocol) {
    let mut options = short_log();
    options.tuning.max_waiting_bytes = 1024;
    let (cluster, controls) = cluster(protocol, options).await;
    let (leader, follower) = roles(&cluster).await;
    controls.blocked.store(follower.0.into(), Relaxed);
    append(&cluster, leader, 0..200).await;
    // One more message may arrive just below the limit, with as many entries as the follower has missed.
    let backlog = cluster[follower].store_status().backlog_bytes;
    controls.blocked.store(0, Relaxed);
    assert!(backlog < 150 * 128, "{backlog}");
    assert_eq!(numbers(&cluster, follower).await, Vec::from_iter(0..200));
}

#[simulated(flavor = "current_thread")]
async fn commands_wait_while_the_store_of_the_leader_is_stuck() {
    let mut options = short_log();
    options.tuning.max_waiting_bytes = 1024;
    options.max_wait = Duration::from_secs(3);
    let (cluster, controls) = cluster(RAFT, options).await;
    let (leader, follower) = roles(&cluster).await;
    controls.blocked.store(leader.0.into(), Relaxed);
    let mut refusal = None;
    for number in 0..100 {
        refusal = cluster[follower].apply(number).await.err();
        if refusal.is_some() {
            break;
        }
    }
    // Only the leader knows that it has removed its caller's command from the queue.
    assert_eq!(refusal, Some(RequestError::Unknown(None)));
    assert_eq!(cluster[leader].apply(100).await, Err(RequestError::Busy));
    controls.blocked.store(0, Relaxed);
    let before = numbers(&cluster, leader).await.len() as u64;
    assert_eq!(cluster[follower].apply(0).await, Ok(before + 1));
}

#[simulated(flavor = "current_thread", or_real_time)]
async fn a_failing_store_stops_only_its_member_and_a_panicking_read_stops_nothing() {
    let (mut cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let (leader, follower) = roles(&cluster).await;
    let asked = cluster[follower].clone();
    let read = task::spawn(async move { asked.query(|it| it.state.numbers[7]).await });
    assert!(read.await.unwrap_err().is_panic());

    controls.failing.store(leader.0.into(), Relaxed);
    append(&cluster, follower, 0..1).await;
    cluster[leader].stopped().await;
    let failed = NotReady::StoreFailed("the store failed to apply: the disk is on fire".to_owned());
    assert_eq!(cluster[leader].ready(DEADLINE).await, Err(failed.clone()));
    assert_eq!(cluster[leader].apply(9).await, Err(failed.into()));
    append(&cluster, follower, 1..3).await;

    controls.failing.store(0, Relaxed);
    cluster.restart(leader).await.unwrap();
    assert_eq!(numbers(&cluster, leader).await, [0, 1, 2]);
}

#[simulated(flavor = "current_thread")]
async fn a_job_of_a_new_leader_sees_all_earlier_commands() {
    let (mut cluster, controls) = cluster(RAFT, StoreOptions::default()).await;
    let (leader, follower) = roles(&cluster).await;
    controls.blocked.store(follower.0.into(), Relaxed);
    append(&cluster, leader, 0..3).await;
    let (replica, (seen, mut jobs)) = (cluster[follower].clone(), tokio::sync::mpsc::channel(8));
    task::spawn_in_test(cluster[follower].while_leader(move |_| {
        let (replica, seen) = (replica.clone(), seen.clone());
        async move {
            drop(
                seen.send(replica.query_local(|it| it.state.numbers.len()).await)
                    .await,
            )
        }
    }));
    let leads = async || {
        let now = cluster.leader().await.unwrap();
        if now != follower {
            // After a refusal, the transfer is tried again.
            let _ = cluster[now].as_leader().hand_over(Some(follower)).await;
        }
        now == follower
    };
    cluster
        .wait_until("the follower leads", leads)
        .await
        .unwrap();
    assert!(
        timeout(Duration::from_millis(300), jobs.recv())
            .await
            .is_err()
    );
    controls.blocked.store(0, Relaxed);
    assert_eq!(jobs.recv().await, Some(Ok(3)));
    cluster.stop(follower).await.unwrap();
}
