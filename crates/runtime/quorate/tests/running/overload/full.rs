//! A leader that is not behind, and that has `max_waiting` commands pending because its disks are slow.

use super::worker::{Caller, Command, GROUP, SECOND, Worker, at_once, in_memory, in_stores, roles};
use quorate::replica::{Observer, Outcome, Terms};
use quorate::stored::StoreOptions;
use quorate::task::SpawnBoxed;
use quorate::testing::{Cluster, simulate};
use quorate::{RequestError, Tuning};
use quorate_test_macros::uses_simulation;
use tokio::task::JoinSet;
use tokio::time::sleep;

const MAX_WAITING: usize = 8;
const QUICK: Command = Command::Work { ms: 0 };

fn tuning() -> Tuning {
    Tuning {
        max_waiting: MAX_WAITING,
        ..Tuning::default()
    }
}

/// Fills the `leader` with commands for about half a second.
async fn fill<T: Send + 'static>(cluster: &Cluster<T>, leader: &Caller) -> JoinSet<()> {
    let set_delay = |delay| {
        for id in cluster.ids() {
            cluster.slow_disk(id, delay);
        }
    };
    set_delay(SECOND / 100);
    sleep(SECOND).await;
    // These commands open the sessions.
    at_once(leader, MAX_WAITING, 0).join_all().await;
    set_delay(SECOND / 2);
    let commands = at_once(leader, MAX_WAITING, 0);
    sleep(SECOND / 20).await;
    commands
}

#[uses_simulation]
#[test]
fn a_burst_of_commands_leaves_room_for_queries_and_sessions() {
    simulate(1, async || {
        let cluster = in_memory(tuning()).await;
        let (leader, follower) = roles(&cluster).await;
        let near = Caller::of(&cluster[leader]);
        let commands = fill(&cluster, &near).await;
        assert_eq!(cluster[follower].query(()).await, Ok(()));
        commands.join_all().await;
        let _commands = fill(&cluster, &near).await;
        assert_eq!(cluster[leader].new_session().await.err(), None);
    });
}

#[uses_simulation]
#[test]
fn a_burst_of_commands_leaves_room_for_a_command_on_the_terms_of_a_tick() {
    simulate(1, async || {
        let cluster = in_memory(tuning()).await;
        let (leader, follower) = roles(&cluster).await;
        // This opens the leader's session.
        cluster[leader].apply(QUICK).await.unwrap();
        let _commands = fill(&cluster, &Caller::of(&cluster[follower])).await;
        let refusal = cluster[leader].apply(QUICK).await.err();
        assert_eq!(refusal, Some(RequestError::Busy));
        let tick = cluster[leader].apply_on(Terms::Essential, QUICK);
        assert_eq!(tick.await.err(), None);
    });
}

#[uses_simulation]
#[test]
fn a_timer_waits_for_the_retry_of_a_command_that_a_member_has_refused_by_its_own_limits() {
    simulate(1, async || {
        let cluster = in_memory(tuning()).await;
        let (leader, follower) = roles(&cluster).await;
        for id in [leader, follower] {
            let (replica, renewal) = (&cluster[id], Command::Set(0, 60 * SECOND));
            replica.apply(Command::Set(0, 2 * SECOND)).await.unwrap();
            let _commands = fill(&cluster, &Caller::of(replica)).await;
            let refused = replica.apply(renewal.clone()).await;
            assert_eq!(refused, Err(RequestError::Busy));
            for id in cluster.ids() {
                cluster.slow_disk(id, SECOND / 100);
            }
            sleep(SECOND * 7 / 4).await;
            replica.apply(renewal).await.unwrap();
            assert_eq!(replica.state().await.unwrap().0.fired, [0_u8; 0], "{id}");
        }
    });
}

#[uses_simulation]
#[test]
fn refused_retries_of_applied_commands_get_their_outcomes() {
    simulate(1, async || {
        let cluster = in_memory(tuning()).await;
        let (leader, follower) = roles(&cluster).await;
        let near = Caller::of(&cluster[leader]);
        let session = cluster[leader].new_session().await.unwrap();
        cluster[leader].apply_in(session, 2, QUICK).await.unwrap();
        for id in [leader, follower] {
            let commands = fill(&cluster, &near).await;
            // The leader has room for only one read.
            let mut calls = JoinSet::new();
            for sequence in 1..=3 {
                let replica = cluster[id].clone();
                let call = async move { replica.apply_in(session, sequence, QUICK).await };
                calls.spawn_boxed(async move { (sequence, call.await) });
            }
            let mut results = calls.join_all().await;
            results.sort_by_key(|(sequence, _)| *sequence);
            let expected = [
                (1, Ok(Outcome::Superseded)),
                (2, Ok(Outcome::Repeated(()))),
                (3, Err(RequestError::Busy)),
            ];
            assert_eq!(results, expected);
            commands.join_all().await;
        }
    });
}

#[uses_simulation]
#[test]
fn a_refused_retry_at_an_observer_gets_its_outcome() {
    simulate(1, async || {
        let cluster = in_memory(tuning()).await;
        let (leader, _) = roles(&cluster).await;
        let observer = Observer::start(cluster.observer_options(GROUP), Worker::default()).unwrap();
        let session = observer.new_session().await.unwrap();
        observer.apply_in(session, 1, QUICK).await.unwrap();
        let _commands = fill(&cluster, &Caller::of(&cluster[leader])).await;
        let results = tokio::join!(
            observer.apply_in(session, 1, QUICK),
            observer.apply_in(session, 2, QUICK)
        );
        assert_eq!(results.0, Ok(Outcome::Repeated(())));
        assert_eq!(results.1, Err(RequestError::Busy));
    });
}

#[uses_simulation]
#[test]
fn a_refused_retry_at_a_store_gets_its_outcome() {
    simulate(1, async || {
        let mut options = StoreOptions::default();
        options.tuning.max_waiting = MAX_WAITING;
        options.max_wait = SECOND / 5;
        let (cluster, leader, follower) = in_stores(options).await;
        let replica = &cluster[follower];
        let session = replica.new_session().await.unwrap();
        replica.apply_in(session, 1, QUICK).await.unwrap();
        // These callers ignore errors, because `max_wait` also limits their wait for the store.
        let near = Caller::of_store(&cluster[leader]);
        let near = Caller::new(move |command| {
            let call = near.apply(command);
            async move { call.await.or(Ok(())) }
        });
        let _commands = fill(&cluster, &near).await;
        let results = tokio::join!(
            replica.apply_in(session, 1, QUICK),
            replica.apply_in(session, 2, QUICK)
        );
        assert_eq!(results.0, Ok(Outcome::Repeated(())));
        assert_eq!(results.1, Err(RequestError::Busy));
    });
}
