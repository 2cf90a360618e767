//! Replicas whose callers submit more than they can apply.

use crate::stored;
use quorate::stored::StoreOptions;
use quorate::task::SpawnBoxed;
use quorate::testing::{Cluster, simulate};
use quorate::{GroupId, Index, Replica, RequestError, StateMachine, Tick, Timers, Tuning};
use quorate_test_macros::uses_simulation;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Worker(Timers<()>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Command {
    Work { ms: u64 },
    Set(Duration),
    Tick(Tick),
}

quorate::wire_by_serde!(Command);

impl StateMachine for Worker {
    type Command = Command;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, command: &Command) {
        match *command {
            Command::Work { ms: 0 } => {}
            Command::Work { ms } => std::thread::sleep(Duration::from_millis(ms)),
            Command::Set(delay) => self.0.set((), delay),
            Command::Tick(tick) => drop(self.0.advance(tick)),
        }
    }

    fn query(&self, (): &()) {}

    /// A command without a size takes time too.
    fn size_bytes(_: &Command) -> usize {
        0
    }
}

async fn start() -> Cluster<Replica<Worker>> {
    let cluster = Cluster::start(3, |node, _| {
        let replica = Replica::start(node, GroupId(1), Tuning::default(), Worker::default())?;
        replica.run_timers(|state| &state.0, Command::Tick);
        Ok(replica)
    });
    cluster.await.unwrap()
}

/// Starts 100 callers that give each call up after 100 ms, and call again until `end`. Each returns how often it was refused.
fn impatient_callers<F, T>(
    end: Instant,
    call: impl Fn() -> F + Clone + Send + 'static,
) -> JoinSet<usize>
where
    F: Future<Output = Result<T, RequestError>> + Send,
{
    const CALL_TIMEOUT: Duration = Duration::from_millis(100);
    let mut callers = JoinSet::new();
    for _ in 0..100 {
        let call = call.clone();
        callers.spawn_boxed(async move {
            let mut refused = 0;
            while Instant::now() < end {
                if matches!(
                    timeout(CALL_TIMEOUT, call()).await,
                    Ok(Err(RequestError::Busy))
                ) {
                    refused += 1;
                    sleep(CALL_TIMEOUT).await;
                }
            }
            refused
        });
    }
    callers
}

#[uses_simulation]
#[test]
fn an_overloaded_replica_answers_busy_and_its_timers_fire() {
    simulate(1, async || {
        let cluster = start().await;
        let leader = cluster.leader().await.unwrap();
        let follower = crate::service::others(&cluster, leader)[0];
        for (id, as_leader) in [(leader, false), (follower, false), (leader, true)] {
            let (replica, began) = (cluster[id].clone(), Instant::now());
            let set = replica.apply(Command::Set(Duration::from_secs(3)));
            set.await.unwrap();
            let (session, sequence) = (
                replica.new_session().await.unwrap(),
                Arc::new(AtomicU64::new(1)),
            );
            let callers = impatient_callers(began + Duration::from_secs(12), move || {
                let (replica, sequence) = (replica.clone(), sequence.fetch_add(1, Relaxed));
                async move {
                    let work = Command::Work { ms: 20 };
                    match as_leader {
                        true => Ok(replica
                            .as_leader()
                            .write(session, sequence, work)
                            .await
                            .map(drop)?),
                        false => replica.apply(work).await,
                    }
                }
            });
            let fired = cluster[id].wait_for(|state| state.0.is_empty().then_some(()));
            assert_eq!(timeout(Duration::from_secs(10), fired).await, Ok(Ok(())));
            assert!(callers.join_all().await.iter().all(|refused| *refused > 0));

            // The replica works off what it has accepted, and then accepts commands again.
            sleep(Duration::from_secs(7)).await;
            let quick = cluster[id].apply(Command::Work { ms: 0 });
            assert_eq!(timeout(Duration::from_secs(1), quick).await, Ok(Ok(())));
        }
    });
}

/// The slow commands at the front make the backlog seem to need a minute.
#[uses_simulation]
#[test]
fn a_burst_that_takes_less_than_a_second_is_not_refused() {
    simulate(1, async || {
        let cluster = start().await;
        for id in cluster.ids() {
            let mut callers = JoinSet::new();
            let mut call = |ms| {
                let replica = cluster[id].clone();
                callers.spawn_boxed(async move { replica.apply(Command::Work { ms }).await });
            };
            (0..8).for_each(|_| call(100));
            (0..600).for_each(|_| call(0));
            for _ in 0..100 {
                sleep(Duration::from_millis(10)).await;
                call(0);
            }
            let results = callers.join_all().await;
            assert_eq!(results.into_iter().find_map(Result::err), None);
        }
    });
}

#[uses_simulation]
#[test]
fn abandoned_commands_do_not_pile_up_before_a_slow_store() {
    simulate(1, async || {
        let (cluster, controls) = stored::cluster(stored::RAFT, StoreOptions::default()).await;
        controls.apply_millis.store(20, Relaxed);
        let replica = cluster[cluster.leader().await.unwrap()].clone();
        let shared = replica.clone();
        let callers = impatient_callers(Instant::now() + Duration::from_secs(5), move || {
            let replica = shared.clone();
            async move { replica.apply(1).await }
        });
        callers.join_all().await;
        let next = timeout(Duration::from_secs(10), replica.apply(2)).await;
        assert!(matches!(next, Ok(Ok(_))), "{next:?}");
    });
}

/// The callers of a store wait for room instead of being refused, so their number grows.
#[uses_simulation]
#[test]
fn waiting_callers_enter_a_slow_store_only_as_it_has_room() {
    simulate(1, async || {
        let (cluster, controls) = stored::cluster(stored::RAFT, StoreOptions::default()).await;
        controls.apply_millis.store(100, Relaxed);
        let replica = &cluster[cluster.leader().await.unwrap()];
        let mut callers = JoinSet::new();
        for _ in 0..4 {
            for number in 0..75 {
                let caller = replica.clone();
                callers.spawn_boxed(async move { caller.apply(number).await });
                sleep(Duration::from_millis(40)).await;
            }
            // A query waits for the commands that were accepted before it.
            let queried = timeout(Duration::from_secs(4), replica.query(|_| ())).await;
            assert_eq!(queried, Ok(Ok(())));
        }
        let applied = replica.query_local(|it| it.state.numbers.len()).await;
        assert!((100..300).contains(&applied.unwrap()), "callers still wait");
    });
}
