//! Each thing that a request can wait for is slowed, and a span without children must cover most of the delay.

use super::root_causes::replicas;
use super::services::{AT_ALL, AVAILABLE, Case, Services, case};
use super::{Trace, collector, export_to, traced};
use crate::sagas::requests::participant;
use quorate::NodeId;
use quorate_coordination::Barrier;
use quorate_kv::ClientOptions;
use quorate_tests::collector::Collector;
use quorate_tests::simulated;
use quorate_tests::wait::DEADLINE;
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::sleep;

/// This is too short to cause an election.
const DELAY: Duration = Duration::from_millis(200);

/// The pause before a request that must start after another one.
const LATER: Duration = Duration::from_millis(20);

/// Runs the cases in order. Each has the path of the span that must cover its delay.
async fn check(collector: &Collector, cases: Vec<(&str, Case<'_>)>, heal: impl AsyncFn()) {
    let export = export_to(collector);
    let mut ids = Vec::new();
    for (path, case) in cases {
        ids.push((path, case.await));
        heal().await;
    }
    drop(export);
    sleep(Duration::from_secs(1)).await;
    let mut uncovered = Vec::new();
    for (row, (path, id)) in ids.into_iter().enumerate() {
        let trace = Trace::received(collector, &id);
        if trace.time_without_children(path) < DELAY * 3 / 4 {
            uncovered.push(format!("row {row} lacks {path}:\n{trace}"));
        }
    }
    assert!(uncovered.is_empty(), "{}", uncovered.join("\n"));
}

/// Traces a request that must succeed.
async fn answered<T, E: std::fmt::Debug>(request: impl Future<Output = Result<T, E>>) -> String {
    traced(async { drop(request.await.unwrap()) }).await
}

fn of_the_store(it: &Services) -> Vec<(&'static str, Case<'_>)> {
    vec![
        (
            "write > sync",
            case(async {
                it.slow_disks(&it.cluster.ids(), DELAY);
                answered(it.store.put("secret", "secret")).await
            }),
        ),
        (
            "write > majority",
            case(async {
                it.slow_disks(&[it.near, it.far], DELAY);
                answered(it.store.put("secret", "secret")).await
            }),
        ),
        (
            "read > confirm leader",
            case(async {
                it.slow_links(it.leader, DELAY / 2);
                answered(it.store.get("secret")).await
            }),
        ),
        (
            "wait for quorum",
            case(async {
                it.slow_links(it.far, DELAY / 2);
                answered(it.store.put(AT_ALL, "secret")).await
            }),
        ),
        (
            "read > catch up",
            case(async {
                it.slow_links(it.far, DELAY);
                answered(it.after_write("secret").await.get("secret")).await
            }),
        ),
        (
            "read > catch up",
            case(async {
                it.slow_links(it.far, DELAY);
                answered(it.after_write(AVAILABLE).await.get(AVAILABLE)).await
            }),
        ),
        (
            "quorate.kv.v1.Levels/WriteAvailable > catch up",
            case(async {
                it.slow_links(it.far, DELAY);
                answered(it.after_write(AVAILABLE).await.put(AVAILABLE, "secret")).await
            }),
        ),
        (
            "quorate.kv.v1.Levels/WriteAvailable > sync",
            case(async {
                it.slow_disks(&[it.leader], DELAY);
                traced(async { drop(it.after_write(AVAILABLE).await) }).await
            }),
        ),
        (
            "wait for session",
            case(async {
                let store = it.cluster.client(ClientOptions {
                    concurrent_writes: 1,
                    ..ClientOptions::default()
                });
                it.slow_links(it.leader, DELAY / 2);
                let put = || store.put("secret", "secret");
                tokio::join!(biased; put(), answered(put())).1
            }),
        ),
    ]
}

fn of_registers_transactions_and_feed(it: &Services) -> Vec<(&'static str, Case<'_>)> {
    let add = || traced(async { drop(it.add().await) });
    vec![
        (
            "paxos > prepare",
            case(async {
                it.slow_links(it.leader, DELAY / 2);
                answered(it.registers.propose("secret 1", "secret")).await
            }),
        ),
        (
            "paxos > sync",
            case(async {
                it.slow_disks(&[it.leader], DELAY);
                answered(it.registers.propose("secret 2", "secret")).await
            }),
        ),
        (
            "paxos > poll",
            case(async {
                it.slow_links(it.leader, DELAY / 2);
                answered(it.registers.read("secret 3")).await
            }),
        ),
        (
            "transaction > vote",
            case(async move {
                it.slow_disks(&[it.far], DELAY);
                add().await
            }),
        ),
        (
            "transaction > decision",
            case(async move {
                it.slow_disks(&[it.leader], DELAY);
                add().await
            }),
        ),
        (
            "wait for lock",
            case(async {
                it.slow_disks(&[it.far], DELAY);
                let get = async {
                    sleep(LATER).await;
                    // One read waits for only half of the delay.
                    let get = || it.transactions.get(NodeId(it.near), "secret");
                    answered(async { get().await.and(get().await) }).await
                };
                tokio::join!(it.add(), get).1
            }),
        ),
        (
            "broadcast > sync",
            case(async {
                it.slow_disks(&[it.leader], DELAY);
                answered(it.feed.publish("secret", ["secret"])).await
            }),
        ),
    ]
}

fn of_coordination(it: &Services) -> Vec<(&'static str, Case<'_>)> {
    let saga = move |responses: &'static str| async move {
        let (address, _) = participant().await;
        traced(it.saga(&format!("http://{address}/{responses}"), DELAY)).await
    };
    vec![
        (
            "wait for turn",
            case(async {
                let hold = it.sessions[0].lock("secret").await.unwrap();
                let release = async {
                    sleep(DELAY).await;
                    hold.release().await.unwrap();
                };
                tokio::join!(release, answered(it.sessions[1].lock("secret"))).1
            }),
        ),
        (
            "wait for turn",
            case(async {
                let [mut first, mut last] =
                    [0, 1].map(|at| Barrier::new(&it.sessions[at], "other secret", 2));
                let arrive = async {
                    sleep(DELAY).await;
                    last.enter(None).await.unwrap();
                };
                tokio::join!(arrive, answered(first.enter(None))).1
            }),
        ),
        ("step > attempt", case(saga("never,200"))),
        ("step > back off", case(saga("503,503,200"))),
    ]
}

#[simulated]
async fn each_wait_of_a_service_has_a_span() {
    let collector = collector().await;
    let it = &Services::start(&collector).await;
    let mut cases = of_the_store(it);
    cases.extend(of_registers_transactions_and_feed(it));
    cases.extend(of_coordination(it));
    cases.push((
        "wait for member",
        case(async {
            let store = it.cluster.client(ClientOptions {
                timeout: DEADLINE,
                ..ClientOptions::default()
            });
            it.cluster.signal(it.leader, Signal::KILL);
            answered(store.put("secret", "secret")).await
        }),
    ));
    check(&collector, cases, async || it.heal().await).await;
}

#[simulated]
async fn each_wait_of_a_replica_has_a_span() {
    let collector = collector().await;
    let cluster = replicas().await;
    let leader = cluster.leader().await.unwrap();
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let slow_disks = |delay| {
        cluster
            .ids()
            .into_iter()
            .for_each(|id| cluster.slow_disk(id, delay))
    };
    // The first write of each caller opens a session.
    let write = |id| cluster[id].apply(0);
    tokio::try_join!(write(leader), write(leader), write(follower)).unwrap();
    let cases = vec![
        (
            "forward > sync",
            case(async {
                cluster.slow_disk(follower, DELAY);
                answered(write(follower)).await
            }),
        ),
        (
            "write > apply",
            case(answered(cluster[leader].apply(DELAY.as_millis() as u64))),
        ),
        // The response also waits for the sync of the later write. Each sync takes half of the delay.
        (
            "write > sync",
            case(async {
                slow_disks(DELAY / 2);
                let later = async {
                    sleep(LATER).await;
                    write(leader).await.unwrap();
                };
                tokio::join!(later, answered(write(leader))).1
            }),
        ),
    ];
    let heal = async || {
        slow_disks(Duration::ZERO);
        sleep(5 * DELAY).await;
    };
    check(&collector, cases, heal).await;
}
