//! Followers that apply commands more slowly than their leader.

use super::impatient_callers;
use super::worker::{Caller, Command, SECOND, at_once, in_memory, in_stores, roles};
use quorate::stored::StoreOptions;
use quorate::task::SpawnBoxed;
use quorate::testing::simulate;
use quorate::{NodeId, RequestError, Tuning};
use quorate_test_macros::uses_simulation;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The callers at the follower `slow` ask for 80 s of work, and give up. Short leases are renewed there meanwhile.
async fn abandon_and_renew(slow: NodeId, [near, far]: [Caller; 2]) {
    at_once(&far, 110, 0).join_all().await;
    let shared = far.clone();
    let work = move || shared.apply(Command::WorkAt(slow, SECOND / 50));
    let callers = impatient_callers(Instant::now() + 4 * SECOND, work);
    let mut renewals = JoinSet::new();
    for key in 0..6 {
        sleep(SECOND / 2).await;
        near.apply(Command::Set(key, SECOND / 5)).await.unwrap();
        let renewal = far.apply(Command::Set(key, 600 * SECOND));
        renewals.spawn_boxed(async move { renewal.await.unwrap() });
    }
    callers.join_all().await;
    let quick = far.apply(Command::Work { ms: 0 });
    assert_eq!(timeout(10 * SECOND, quick).await, Ok(Ok(())));
    renewals.join_all().await;
}

#[uses_simulation]
#[test]
fn abandoned_commands_do_not_pile_up_at_a_slow_follower_and_its_renewals_count() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let callers = [leader, follower].map(|id| Caller::of(&cluster[id]));
        abandon_and_renew(follower, callers).await;
        assert_eq!(cluster[leader].state().await.unwrap().0.fired, [0_u8; 0]);
    });
}

#[uses_simulation]
#[test]
fn abandoned_commands_do_not_pile_up_at_a_slow_store_of_a_follower_and_its_renewals_count() {
    simulate(1, async || {
        let (cluster, leader, follower) = in_stores(StoreOptions::default()).await;
        let callers = [leader, follower].map(|id| Caller::of_store(&cluster[id]));
        abandon_and_renew(follower, callers).await;
        let fired = cluster[leader].query(|it| it.state.fired.clone()).await;
        assert_eq!(fired, Ok(vec![]));
    });
}

#[uses_simulation]
#[test]
fn a_follower_that_is_a_minute_behind_stops_neither_patient_callers_nor_timers() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let [near, far] = [leader, follower].map(|id| Caller::of(&cluster[id]));
        far.apply(Command::Work { ms: 0 }).await.unwrap();
        for _ in 0..120 {
            let work = Command::WorkAt(follower, SECOND / 2);
            near.apply(work).await.unwrap();
        }
        let _workers = near.keep_working(8, 200);
        sleep(2 * SECOND).await;
        let mut callers = JoinSet::new();
        // One of them has a session, and the other has to open one.
        for _ in 0..2 {
            callers.spawn_boxed(far.apply(Command::Set(0, 2 * SECOND)));
        }
        let fired = cluster[leader].wait_for(|state| state.fired.first().copied());
        assert_eq!(timeout(30 * SECOND, fired).await, Ok(Ok(0)));
        assert!(callers.try_join_next().is_none(), "it has caught up");

        // Once callers have given up, a command is refused before a timer could overtake it.
        callers.shutdown().await;
        near.apply(Command::Set(1, SECOND)).await.unwrap();
        let renewal = far.apply(Command::Set(1, 600 * SECOND));
        assert_eq!(renewal.await, Err(RequestError::Busy));
        let why = cluster[follower].why_busy().unwrap();
        assert!(why.contains("far behind"), "{why}");
        assert_eq!(cluster[leader].state().await.unwrap().0.fired, [0]);
    });
}
