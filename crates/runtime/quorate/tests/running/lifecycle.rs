//! The answers of each kind of replica during a graceful stop, and after a restart.

use crate::service::inventory::{Inventory, Response};
use crate::service::{self, MULTI_PAXOS, Protocol, RAFT, ZAB, apples, others, receive};
use crate::stored::{self, list::Reader, observers::observe};
use quorate::replica::{Observer, ObserverAccess};
use quorate::stored::StoreOptions;
use quorate::task::SpawnBoxed;
use quorate::testing::{Cluster, simulate};
use quorate::{NodeId, RequestError, StateMachine};
use quorate_test_macros::uses_simulation;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const PROTOCOLS: [Protocol; 3] = [RAFT, MULTI_PAXOS, ZAB];

fn stock(inventory: &Inventory) -> Option<Response> {
    Some(inventory.query(&"apples".to_owned()))
}

fn numbers(reader: &Reader) -> Option<Vec<u64>> {
    Some(reader.state.numbers.clone())
}

/// Checks that `waiting` stays unanswered while the network is cut, and returns its result after that.
async fn once_healed<T, R>(cluster: &Cluster<T>, waiting: impl Future<Output = R>) -> R {
    let mut waiting = pin!(waiting);
    // This is longer than the timeout of a request.
    let early = timeout(Duration::from_secs(12), &mut waiting).await;
    assert!(early.is_err(), "a member that is cut off has answered");
    cluster.heal_all();
    waiting.await
}

#[uses_simulation]
#[test]
fn wait_for_does_not_go_back_after_a_restart() {
    simulate(1, async || {
        for protocol in PROTOCOLS {
            let mut cluster = service::cluster(protocol).await;
            let id = others(&cluster, cluster.leader().await.unwrap())[0];
            cluster[id].apply(receive(5)).await.unwrap();
            cluster.stop(id).await.unwrap();
            cluster.isolate(id);
            cluster.restart(id).await.unwrap();
            let shown = once_healed(&cluster, cluster[id].wait_for(stock)).await;
            assert_eq!(shown, Ok(Response::InStock(5)));

            // From now on the member needs no majority.
            cluster.isolate(id);
            assert_eq!(cluster[id].wait_for(stock).await, shown);

            cluster.crash(id).await.unwrap();
            cluster.restart(id).await.unwrap();
            let shop = cluster[id].clone();
            let (stopped, _) = tokio::join!(shop.wait_for(stock), cluster.stop(id));
            assert_eq!(stopped, Err(RequestError::Stopped));
        }
    });
}

#[uses_simulation]
#[test]
fn wait_for_of_a_store_does_not_go_back_after_a_crash() {
    simulate(1, async || {
        let (mut cluster, _) = stored::cluster(stored::RAFT, StoreOptions::default()).await;
        let (_, id) = stored::roles(&cluster).await;
        stored::append(&cluster, id, 0..3).await;
        cluster.crash(id).await.unwrap();
        cluster.isolate(id);
        cluster.restart(id).await.unwrap();
        assert_ne!(
            cluster[id].query_local(numbers).await,
            Ok(Some(vec![0, 1, 2]))
        );
        let shown = once_healed(&cluster, cluster[id].wait_for(numbers)).await;
        assert_eq!(shown, Ok(vec![0, 1, 2]));
        cluster.isolate(id);
        assert_eq!(cluster[id].wait_for(numbers).await, shown);
    });
}

async fn observed_cluster() -> Cluster<service::Shop> {
    let cluster = service::cluster(RAFT).await;
    for (_, shop) in cluster.running() {
        shop.allow_observers(ObserverAccess::read_write()).unwrap();
    }
    cluster
}

fn start_observer(cluster: &Cluster<service::Shop>) -> Observer<Inventory> {
    let options = cluster.observer_options(service::GROUP);
    Observer::start(options, Inventory::default()).unwrap()
}

#[uses_simulation]
#[test]
fn wait_for_of_a_new_observer_begins_with_the_present_state() {
    simulate(1, async || {
        let mut cluster = observed_cluster().await;
        cluster[NodeId(1)].apply(receive(5)).await.unwrap();
        let observer = start_observer(&cluster);
        assert_eq!(observer.wait_for(stock).await, Ok(Response::InStock(5)));
        for id in cluster.ids() {
            cluster.crash(id).await.unwrap();
        }
        assert_eq!(observer.wait_for(stock).await, Ok(Response::InStock(5)));
    });
}

#[uses_simulation]
#[test]
fn wait_for_of_an_observer_with_an_old_store_begins_with_the_present_state() {
    simulate(1, async || {
        let (cluster, controls) = stored::cluster(stored::RAFT, StoreOptions::default()).await;
        stored::observers::allow(&cluster, &ObserverAccess::read_only());
        let dir = tempfile::tempdir().unwrap();
        let observer = observe(&cluster, dir.path(), &controls);
        observer.ready(stored::DEADLINE).await.unwrap();
        observer.shutdown().await;
        stored::append(&cluster, NodeId(1), 0..3).await;
        let observer = observe(&cluster, dir.path(), &controls);
        assert_eq!(observer.wait_for(numbers).await, Ok(vec![0, 1, 2]));
        observer.shutdown().await;
    });
}

/// Callers that each write until their first error.
#[derive(Default)]
struct Writers(JoinSet<(usize, RequestError)>);

impl Writers {
    /// Adds eight callers, and lets them get out of step with each other.
    async fn add<F, T>(&mut self, write: impl Fn() -> F + Clone + Send + 'static)
    where
        F: Future<Output = Result<T, RequestError>> + Send,
    {
        for pause_ms in [0, 1, 3, 7, 13, 23, 37, 53] {
            let write = write.clone();
            self.0.spawn_boxed(async move {
                let mut written = 0;
                loop {
                    if let Some(error) = write().await.err() {
                        return (written, error);
                    }
                    written += 1;
                    sleep(Duration::from_millis(pause_ms)).await;
                }
            });
        }
        sleep(Duration::from_millis(300)).await;
    }

    /// Checks that each caller knows all its outcomes, and returns the number of writes that have succeeded.
    async fn finish(self) -> usize {
        let ended = self.0.join_all().await;
        let is_known =
            |(written, error): &(usize, RequestError)| *written > 0 && !error.may_take_effect();
        assert!(ended.iter().all(is_known), "{ended:?}");
        ended.iter().map(|(written, _)| written).sum()
    }
}

/// Slow links and disks keep requests in flight at any moment, and let new ones arrive during a hand-over.
fn slow_down<T: Send + 'static>(cluster: &Cluster<T>) {
    for id in cluster.ids() {
        cluster.slow_disk(id, Duration::from_millis(8));
    }
    for [a, b] in [[1, 2], [1, 3], [2, 3]] {
        cluster.delay(NodeId(a), NodeId(b), Duration::from_millis(3));
    }
}

async fn writers_at(shop: &service::Shop) -> Writers {
    let (shop, mut writers) = (shop.clone(), Writers::default());
    let write = move || {
        let shop = shop.clone();
        async move { shop.apply(receive(1)).await }
    };
    writers.add(write).await;
    writers
}

#[uses_simulation]
#[test]
fn a_stopping_leader_answers_its_callers() {
    simulate(2, async || {
        for protocol in PROTOCOLS {
            let mut cluster = service::cluster(protocol).await;
            slow_down(&cluster);
            let leader = cluster.leader().await.unwrap();
            let (shop, mut writers) = (cluster[leader].clone(), writers_at(&cluster[leader]).await);
            let write_as_leader = move || {
                let shop = shop.clone();
                async move {
                    let session = shop.new_session().await?;
                    shop.as_leader().write(session, 1, receive(1)).await
                }
            };
            writers.add(write_as_leader).await;
            cluster.stop(leader).await.unwrap();
            let (written, other) = (writers.finish().await, others(&cluster, leader)[0]);
            assert_eq!(apples(&cluster, &cluster[other]).await, written as i64);
        }
    });
}

#[uses_simulation]
#[test]
fn a_member_that_stops_during_a_change_of_leader_answers_its_callers() {
    simulate(2, async || {
        let mut cluster = service::cluster(RAFT).await;
        slow_down(&cluster);
        let leader = cluster.leader().await.unwrap();
        let [follower, successor] = others(&cluster, leader)[..] else {
            panic!("a cluster has three members");
        };
        let writers = writers_at(&cluster[follower]).await;
        let (old, stopping) = (cluster[leader].clone(), cluster[follower].clone());
        let term = stopping.status().term;
        let stop = async {
            while stopping.status().term == term {
                sleep(Duration::from_millis(1)).await;
            }
            cluster.stop(follower).await
        };
        let (handed_over, stopped) = tokio::join!(old.as_leader().hand_over(Some(successor)), stop);
        assert!(handed_over.is_ok() && stopped.is_ok());
        let written = writers.finish().await;
        assert_eq!(apples(&cluster, &old).await, written as i64);
    });
}

#[uses_simulation]
#[test]
fn a_stopping_member_answers_the_callers_that_wait_for_its_store() {
    simulate(2, async || {
        for stops_leader in [true, false] {
            let (mut cluster, controls) =
                stored::cluster(stored::RAFT, StoreOptions::default()).await;
            slow_down(&cluster);
            controls.apply_millis.store(2, Relaxed);
            let (leader, follower) = stored::roles(&cluster).await;
            let (id, other) = match stops_leader {
                true => (leader, follower),
                false => (follower, leader),
            };
            let (replica, mut writers) = (cluster[id].clone(), Writers::default());
            let write = move || {
                let replica = replica.clone();
                async move { replica.apply(1).await }
            };
            writers.add(write).await;
            cluster.stop(id).await.unwrap();
            let written = writers.finish().await;
            assert_eq!(stored::numbers(&cluster, other).await.len(), written);
        }
    });
}

#[uses_simulation]
#[test]
fn a_stopping_observer_answers_its_callers() {
    simulate(1, async || {
        let cluster = observed_cluster().await;
        slow_down(&cluster);
        let (observer, mut writers) = (start_observer(&cluster), Writers::default());
        let shared = observer.clone();
        let write = move || {
            let observer = shared.clone();
            async move { Ok(observer.apply(receive(1)).await?) }
        };
        writers.add(write).await;
        observer.shutdown().await;
        let written = writers.finish().await;
        assert_eq!(apples(&cluster, &cluster[NodeId(1)]).await, written as i64);
    });
}

#[uses_simulation]
#[test]
fn a_stopping_observer_answers_the_callers_that_wait_for_its_store() {
    simulate(1, async || {
        let (cluster, controls) = stored::cluster(stored::RAFT, StoreOptions::default()).await;
        stored::observers::allow(&cluster, &ObserverAccess::read_write());
        controls.apply_millis.store(2, Relaxed);
        let dir = tempfile::tempdir().unwrap();
        let observer = observe(&cluster, dir.path(), &controls);
        observer.ready(stored::DEADLINE).await.unwrap();
        let (shared, mut writers) = (observer.clone(), Writers::default());
        let write = move || {
            let observer = shared.clone();
            async move { observer.apply(1).await }
        };
        writers.add(write).await;
        observer.shutdown().await;
        let written = writers.finish().await;
        assert_eq!(stored::numbers(&cluster, NodeId(1)).await.len(), written);
    });
}
