//! Independent callers that arrive faster than the leader can apply their commands, and that each wait for three seconds.

use super::worker::{Caller, Command, SECOND, in_memory, in_stores, observe, roles};
use quorate::replica::Outcome;
use quorate::stored::StoreOptions;
use quorate::task::SpawnBoxed;
use quorate::testing::simulate;
use quorate::{RequestError, Tuning};
use quorate_test_macros::uses_simulation;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const TIMEOUT: Duration = Duration::from_secs(3);

/// The lease that nobody renews.
const DEAD: u8 = u8::MAX;

/// The result of each call; `None` after its timeout.
type Calls = JoinSet<Option<Result<(), RequestError>>>;

/// Makes 15 calls a second through `callers` in turn. The leader can apply ten.
async fn call_for(seconds: usize, callers: &[Caller]) -> Calls {
    let (mut calls, mut next) = (JoinSet::new(), Instant::now());
    for caller in callers.iter().cycle().take(15 * seconds) {
        let call = timeout(TIMEOUT, caller.apply(Command::Work { ms: 100 }));
        calls.spawn_boxed(async move { call.await.ok() });
        next += SECOND / 15;
        sleep_until(next).await;
    }
    calls
}

/// After the leader has had time to adapt, it can apply 100 of 150 commands. At most `lost_max` calls may time out.
async fn count_answers(callers: &[Caller], lost_max: usize) {
    let _earlier = call_for(15, callers).await;
    let results = call_for(10, callers).await.join_all().await;
    let count = |result| results.iter().flatten().filter(|it| **it == result).count();
    let (answered, refused) = (count(Ok(())), count(Err(RequestError::Busy)));
    assert!(
        answered + lost_max >= 80 && answered + refused + lost_max >= 150,
        "{answered} answered, {refused} refused"
    );
}

#[uses_simulation]
#[test]
fn an_overloaded_leader_answers_or_refuses_the_calls_of_members_and_observers() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let [near, far] = [leader, follower].map(|id| Caller::of(&cluster[id]));
        // Slow commands at the observer would block the thread of all callers.
        let callers = [near, far, observe(&cluster)]
            .map(|caller| Caller::new(move |_| caller.apply(Command::WorkAt(leader, SECOND / 10))));
        count_answers(&callers, 5).await;
    });
}

#[uses_simulation]
#[test]
fn an_overloaded_store_answers_or_refuses_the_calls_of_all_members() {
    simulate(1, async || {
        let (cluster, leader, follower) = in_stores(StoreOptions::default()).await;
        count_answers(
            &[leader, follower].map(|id| Caller::of_store(&cluster[id])),
            5,
        )
        .await;
    });
}

/// These callers wait for room among the pending commands, and so before the leader's queue.
#[uses_simulation]
#[test]
fn an_overloaded_store_answers_or_refuses_long_commands() {
    simulate(1, async || {
        let mut options = StoreOptions::default();
        options.tuning.max_waiting_bytes = 4_000;
        let (cluster, leader, follower) = in_stores(options).await;
        let callers = [leader, follower].map(|id| {
            let caller = Caller::of_store(&cluster[id]);
            Caller::new(move |_| {
                caller.apply(Command::Put {
                    ms: 100,
                    value: vec![1; 1_000],
                })
            })
        });
        // Each member learns the timeout from its own callers, possibly late. That costs about a dozen of them.
        count_answers(&callers, 35).await;
    });
}

#[uses_simulation]
#[test]
fn the_retry_of_a_command_in_the_log_is_not_refused() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, _) = roles(&cluster).await;
        let (replica, callers) = (&cluster[leader], [Caller::of(&cluster[leader])]);
        let session = replica.new_session().await.unwrap();
        let command = Command::Work { ms: 400 };
        // Unlike `apply_in`, this call reports a refusal at once.
        let attempt = || Box::pin(replica.as_leader().write(session, 1, command.clone()));
        let _earlier = call_for(15, &callers).await;
        // After a second, an accepted command has left the queue, but is not applied yet.
        let mut first = attempt();
        while let Ok(result) = timeout(SECOND, &mut first).await {
            assert_eq!(result.err(), Some(RequestError::Busy));
            sleep(SECOND / 20).await;
            first = attempt();
        }
        let mut burst = JoinSet::new();
        for _ in 0..30 {
            burst.spawn_boxed(callers[0].apply(Command::Work { ms: 100 }));
        }
        sleep(SECOND / 1000).await;
        drop(first);
        let retry = replica.apply_in(session, 1, command.clone());
        assert_eq!(retry.await, Ok(Outcome::Applied(())));
    });
}

/// `apply_in` reads its session after a refusal, and that read waits for the commands in the log.
#[uses_simulation]
#[test]
fn refused_callers_get_busy_while_other_refused_callers_give_up() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, _) = roles(&cluster).await;
        let (replica, callers) = (&cluster[leader], [Caller::of(&cluster[leader])]);
        let mut sessions = Vec::new();
        for _ in 0..50 {
            sessions.push(replica.new_session().await.unwrap());
        }
        let _earlier = call_for(15, &callers).await;
        let mut calls = JoinSet::new();
        for (number, session) in (1..=50_u32).zip(sessions) {
            let replica = replica.clone();
            // The first thirty give up one after the other.
            let tenths = if number <= 30 { number } else { 300 };
            calls.spawn_boxed(async move {
                let call = replica.apply_in(session, 1, Command::Work { ms: 100 });
                timeout(SECOND / 10 * tenths, call).await.ok()
            });
        }
        let _later = call_for(6, &callers).await;
        let results = calls.join_all().await.into_iter().flatten();
        let errors = Vec::from_iter(results.filter_map(Result::err));
        let are_busy = errors.iter().all(|it| *it == RequestError::Busy);
        assert!(are_busy && !errors.is_empty(), "{errors:?}");
    });
}

/// Each caller renews two leases, and retries after refusals and timeouts. The result ends that when it is dropped.
async fn renew_among_timeouts(callers: &[Caller]) -> (JoinSet<()>, Calls) {
    let mut holders = JoinSet::new();
    for (key, caller) in (0..).zip(callers.iter().cycle().take(2 * callers.len())) {
        let caller = caller.clone();
        holders.spawn_boxed(async move {
            loop {
                let renewal = caller.insist(Command::Set(key, 3 * SECOND));
                if timeout(TIMEOUT, renewal).await.is_ok() {
                    sleep(SECOND).await;
                }
            }
        });
    }
    sleep(SECOND).await;
    callers[0].insist(Command::Set(DEAD, 10 * SECOND)).await;
    let calls = call_for(45, callers).await;
    assert!(holders.try_join_next().is_none(), "a renewal has failed");
    (holders, calls)
}

#[uses_simulation]
#[test]
fn only_leases_without_renewals_expire_while_calls_are_refused_in_memory() {
    simulate(1, async || {
        let cluster = in_memory(Tuning::default()).await;
        let (leader, follower) = roles(&cluster).await;
        let _load =
            renew_among_timeouts(&[leader, follower].map(|id| Caller::of(&cluster[id]))).await;
        assert_eq!(cluster[leader].state().await.unwrap().0.fired, [DEAD]);
    });
}

#[uses_simulation]
#[test]
fn only_leases_without_renewals_expire_while_calls_are_refused_in_a_store() {
    simulate(1, async || {
        let (cluster, leader, follower) = in_stores(StoreOptions::default()).await;
        let _load =
            renew_among_timeouts(&[leader, follower].map(|id| Caller::of_store(&cluster[id])))
                .await;
        let fired = cluster[leader].query(|it| it.state.fired.clone()).await;
        assert_eq!(fired, Ok(vec![DEAD]));
    });
}
