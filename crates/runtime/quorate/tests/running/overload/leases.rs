//! A timer does not fire ahead of a command whose caller has waited since before its deadline.

use super::worker::{
    Caller, Command, GROUP, SECOND, Tables, at_once, in_memory, in_stores, observe, roles,
};
use quorate::Tuning;
use quorate::replica::ObserverAccess;
use quorate::stored::{StoreOptions, StoredObserver};
use quorate::task::SpawnBoxed;
use quorate::testing::simulate;
use quorate_test_macros::uses_simulation;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The lease that nobody renews.
const DEAD: u8 = u8::MAX;

/// Keeps almost five seconds of work waiting at the first caller, while each caller renews three shorter leases. The result
/// ends the load when it is dropped.
async fn renew_under_load(callers: &[Caller]) -> [JoinSet<()>; 2] {
    let mut holders = JoinSet::new();
    for (key, caller) in (0..).zip(callers.iter().cycle().take(3 * callers.len())) {
        let caller = caller.clone();
        holders.spawn_boxed(async move {
            loop {
                caller.insist(Command::Set(key, 3 * SECOND)).await;
                sleep(SECOND).await;
            }
        });
    }
    sleep(2 * SECOND).await;
    callers[0].insist(Command::Set(DEAD, 8 * SECOND)).await;
    let workers = callers[0].keep_working(24, 200);
    sleep(30 * SECOND).await;
    assert!(holders.try_join_next().is_none(), "a renewal has failed");
    [holders, workers]
}

#[uses_simulation]
#[test]
fn only_leases_without_renewals_expire_in_memory() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let [near, far] = [leader, follower].map(|id| Caller::of(&cluster[id]));
        let _load = renew_under_load(&[near, far, observe(&cluster)]).await;
        assert_eq!(cluster[leader].state().await.unwrap().0.fired, [DEAD]);
    });
}

#[uses_simulation]
#[test]
fn only_leases_without_renewals_expire_in_a_store() {
    simulate(1, async || {
        let (cluster, leader, follower) = in_stores(StoreOptions::default()).await;
        for (_, replica) in cluster.running() {
            replica.allow_observers(ObserverAccess::read_write());
        }
        let [near, far] = [leader, follower].map(|id| Caller::of_store(&cluster[id]));
        let (dir, options) = (
            tempfile::tempdir().unwrap(),
            cluster.observer_options(GROUP),
        );
        let images = dir.path().join("images");
        let observer =
            StoredObserver::start(options, StoreOptions::default(), Tables::default(), images);
        let observer = observer.unwrap();
        observer.ready(30 * SECOND).await.unwrap();
        let observed = Caller::new(move |command| {
            let observer = observer.clone();
            async move { observer.apply(command).await }
        });
        let _load = renew_under_load(&[near, far, observed]).await;
        let fired = cluster[leader].query(|it| it.state.fired.clone()).await;
        assert_eq!(fired, Ok(vec![DEAD]));
    });
}

/// The session is opened behind the slow commands, and so only after the deadline.
#[uses_simulation]
#[test]
fn a_timer_waits_for_a_caller_that_has_to_open_a_session() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let near = Caller::of(&cluster[leader]);
        near.insist(Command::Set(0, 3 * SECOND)).await;
        sleep(SECOND).await;
        let _work = at_once(&near, 20, 200);
        sleep(SECOND).await;
        let session = cluster[follower].new_session().await.unwrap();
        let renewal = cluster[follower].apply_in(session, 1, Command::Set(0, 60 * SECOND));
        renewal.await.unwrap();
        assert_eq!(cluster[leader].state().await.unwrap().0.fired, [0_u8; 0]);
    });
}

/// A follower has `sessions` idle sessions. Just before a deadline, commits become slow, and it renews five leases.
async fn renew_late_in_a_store(options: StoreOptions, sessions: usize) {
    let (cluster, leader, follower) = in_stores(options).await;
    let [near, far] = [leader, follower].map(|id| Caller::of_store(&cluster[id]));
    at_once(&far, sessions, 0).join_all().await;
    let deadline = Instant::now() + 3 * SECOND;
    for key in 0..5 {
        near.insist(Command::Set(key, deadline - Instant::now()))
            .await;
    }
    sleep_until(deadline - SECOND / 20).await;
    for id in cluster.ids() {
        cluster.slow_disk(id, SECOND / 2);
    }
    let mut renewals = JoinSet::new();
    for key in 0..5 {
        renewals.spawn_boxed(far.apply(Command::Set(key, 60 * SECOND)));
    }
    assert_eq!(renewals.join_all().await, vec![Ok(()); 5]);
    let fired = cluster[leader].query(|it| it.state.fired.clone()).await;
    assert_eq!(fired, Ok(vec![]));
}

#[uses_simulation]
#[test]
fn the_timer_of_a_store_waits_for_a_caller_that_has_to_open_a_session() {
    simulate(1, async || {
        renew_late_in_a_store(StoreOptions::default(), 0).await;
    });
}

#[uses_simulation]
#[test]
fn the_timer_of_a_store_waits_for_a_caller_that_has_found_the_queue_full() {
    simulate(1, async || {
        let mut options = StoreOptions::default();
        options.tuning.max_waiting_bytes = 1;
        renew_late_in_a_store(options, 5).await;
    });
}

#[uses_simulation]
#[test]
fn the_timer_of_a_store_waits_for_a_caller_that_opens_a_session_and_then_finds_the_queue_full() {
    simulate(1, async || {
        let mut options = StoreOptions::default();
        options.tuning.max_waiting_bytes = 1;
        renew_late_in_a_store(options, 0).await;
    });
}

#[uses_simulation]
#[test]
fn a_timer_fires_soon_after_the_member_of_a_waiting_caller_is_lost() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let [near, far] = [leader, follower].map(|id| Caller::of(&cluster[id]));
        near.insist(Command::Set(0, SECOND)).await;
        cluster.delay(leader, follower, SECOND / 3);
        let _opening = at_once(&far, 1, 0);
        sleep(SECOND / 2).await;
        cluster.isolate(follower);
        let fired = cluster[leader].wait_for(|state| state.fired.first().copied());
        assert_eq!(timeout(4 * SECOND, fired).await, Ok(Ok(0)));
    });
}
