//! A timer does not fire ahead of a command whose caller has waited since before its deadline.

use super::worker::{
    Caller, Command, GROUP, SECOND, Tables, at_once, in_memory, in_stores, observe, roles,
};
use quorate::stored::{StoreOptions, StoredObserver};
use quorate::task::SpawnBoxed;
use quorate::testing::simulate;
use quorate::{ObserverAccess, Tuning};
use quorate_test_macros::uses_simulation;
use tokio::task::JoinSet;
use tokio::time::sleep;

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
        let cluster = in_stores().await;
        for (_, replica) in cluster.running() {
            replica.allow_observers(ObserverAccess::read_write());
        }
        let leader = cluster.leader().await.unwrap();
        let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
        let [near, far] = [leader, follower].map(|id| {
            let replica = cluster[id].clone();
            Caller::new(move |command| {
                let replica = replica.clone();
                async move { replica.apply(command).await }
            })
        });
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
