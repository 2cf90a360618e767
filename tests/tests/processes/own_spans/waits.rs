//! Each thing that a request can wait for is slowed, and a span without children must cover most of the delay.

use super::root_causes::{Sleeper, replicas};
use super::services::{AT_ALL, AVAILABLE, Case, Services, case};
use super::{Trace, collector, export_to, traced};
use crate::levels::{client_at, define};
use crate::sagas::requests::participant;
use quorate::spans::TraceContext;
use quorate::{NodeId, Replica};
use quorate_coordination::saga::{self, Caller, Worker};
use quorate_coordination::{Barrier, Error};
use quorate_feed::proto::{PublishRequest, StatusRequest, feed_client::FeedClient};
use quorate_kv::backup::{HALF_RESTORED, RESTORING};
use quorate_kv::proto::{WatchRequest, kv_client::KvClient};
use quorate_kv::spaces::{Kind, Settings};
use quorate_kv::{ClientOptions, Level};
use quorate_tests::collector::Collector;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use quorate_transactions::{Mode, Operation, Outcome, Share};
use rustix::process::Signal;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};

/// This is too short to cause an election.
pub(super) const DELAY: Duration = Duration::from_millis(200);

/// The pause before a request that must start after another one.
const LATER: Duration = Duration::from_millis(20);

/// Runs the cases in order. Each has the path of the span that must cover its delay.
pub(super) async fn check(
    collector: &Collector,
    cases: Vec<(&str, Case<'_>)>,
    heal: impl AsyncFn(),
) {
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
pub(super) async fn answered<T, E: std::fmt::Debug>(
    request: impl Future<Output = Result<T, E>>,
) -> String {
    traced(async { drop(request.await.unwrap()) }).await
}

/// A connection to member `id`, for requests that the Rust clients do not make.
fn channel(it: &Services, id: u32) -> Channel {
    let address = format!("http://{}", it.cluster.client_address(id));
    Endpoint::from_shared(address).unwrap().connect_lazy()
}

/// A request whose parent is the current span.
fn in_this_trace<T>(message: T) -> tonic::Request<T> {
    let context = TraceContext::of(&tracing::Span::current()).unwrap();
    let mut request = tonic::Request::new(message);
    (request.metadata_mut()).insert("traceparent", context.traceparent.parse().unwrap());
    request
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
        // The leader serves a new AP space only after it has waited for the far member's report of its keys.
        (
            "read > catch up",
            case(async {
                it.slow_links(it.far, DELAY);
                let get = async {
                    sleep(2 * LATER).await;
                    let reader = client_at(&it.cluster, it.leader, DEADLINE).at(Level::Causal);
                    let id = answered(reader.get("new/secret")).await;
                    it.slow_links(it.far, Duration::ZERO);
                    id
                };
                let defined = define(&it.store, "new/", Kind::Ap, Settings::default());
                tokio::join!(defined, get).1
            }),
        ),
        // Only a watch without a revision waits for a leader. The member refuses it after two election timeouts.
        (
            "quorate.kv.v1.Kv/Watch > wait for leader",
            case(async {
                it.cluster.partition(it.far, true);
                let has_none =
                    || async { it.cluster.status(it.far).await.filter(|it| it.leader == 0) };
                eventually("the far member knows no leader", has_none).await;
                traced(async {
                    let mut far = KvClient::new(channel(it, it.far));
                    let request = in_this_trace(WatchRequest::default());
                    far.watch(request).await.unwrap_err();
                })
                .await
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
            "paxos > prepare",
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
                    answered(it.transactions.get(NodeId(it.near), "secret")).await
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
        // The publisher has seen a message that is still on its way to the far member.
        (
            "broadcast > catch up",
            case(async {
                let [mut leader, mut far] =
                    [it.leader, it.far].map(|id| FeedClient::new(channel(it, id)));
                it.slow_links(it.far, DELAY);
                it.feed.publish("secret", ["secret"]).await.unwrap();
                let status = leader.status(StatusRequest {}).await.unwrap();
                let request = PublishRequest {
                    client: 1,
                    after: status.into_inner().delivered,
                    author: "secret".to_owned(),
                    bodies: vec!["secret".into()],
                    ..PublishRequest::default()
                };
                answered(async { far.publish(in_this_trace(request)).await }).await
            }),
        ),
    ]
}

/// Runs two sagas in a worker that has one slot, and returns the id of the first one's trace. The second saga takes the
/// slot while the first one backs off, and keeps it until its request times out.
async fn saga_without_slot(it: &Services) -> String {
    let (address, requests) = participant().await;
    for (name, responses) in [("secret 1", "503,200"), ("secret 2", "never,200")] {
        let text = format!("[[step]]\ndo = 'http://{address}/{responses}'\nundo = []\n");
        let steps = saga::parse_steps(&text).unwrap();
        assert!(saga::begin(&it.store, name, steps).await.unwrap());
    }
    let caller = Caller::new(4, 3 * DELAY, None);
    let worker = Worker::new(it.store.clone(), caller, DEADLINE, 1);
    let ended = Semaphore::new(0);
    let report = |_: &str, _: &saga::RunResult| {
        ended.add_permits(1);
        Ok::<_, Error>(())
    };
    let both_ended = tokio::time::timeout(DEADLINE, ended.acquire_many(2));
    let stopped = worker.run(report, both_ended).await.unwrap();
    assert!(stopped.is_ok(), "the sagas have not ended");
    // A worker begins a new trace for each saga.
    let parent = requests.lock()[0].1["traceparent"].clone();
    parent
        .to_str()
        .unwrap()
        .split('-')
        .nth(1)
        .unwrap()
        .to_owned()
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
        ("step > wait for slot", case(saga_without_slot(it))),
        (
            "saga > wait for restore",
            case(async move {
                it.store.put(RESTORING, HALF_RESTORED).await.unwrap();
                let complete = async {
                    sleep(DELAY).await;
                    it.store.delete(RESTORING).await.unwrap();
                };
                tokio::join!(complete, saga("200")).1
            }),
        ),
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
async fn a_read_of_a_locked_key_has_one_wait_although_other_keys_are_unlocked() {
    let collector = collector().await;
    let it = Services::start(&collector).await;
    let export = export_to(&collector);
    let near = NodeId(it.near);
    // The far member's late vote keeps the key locked while the other transaction ends.
    it.slow_disks(&[it.far], DELAY);
    let read = async {
        sleep(LATER).await;
        let id = traced(async {
            let read = it.transactions.get(near, "secret").await.unwrap();
            assert!(read.locked_by.is_none());
        });
        (id.await, Instant::now())
    };
    let unlock_other = async {
        sleep(2 * LATER).await;
        let shares = [it.leader, it.near].map(|id| Share {
            member: NodeId(id),
            operations: vec![Operation::add("other secret", 1)],
        });
        let id = it.transactions.new_id(Some(NodeId(it.leader))).await;
        let run = it.transactions.run(id.unwrap(), &shares, Mode::Blocking);
        assert_eq!(run.await.unwrap(), Outcome::Committed);
        let read = it.transactions.get(near, "other secret").await.unwrap();
        assert!(read.locked_by.is_none());
        Instant::now()
    };
    let (_, (id, read_at), unlocked_at) = tokio::join!(it.add(), read, unlock_other);
    assert!(unlocked_at < read_at, "the read has ended too early");
    drop(export);
    sleep(Duration::from_secs(1)).await;

    let trace = Trace::received(&collector, &id);
    assert_eq!(trace.spans("wait for lock").count(), 1, "{trace}");
}

/// Runs `request` while `leader` delays new commands because of a backlog.
///
/// At the pace of the slow commands, the quick ones behind them seem to need more than a second.
async fn during_backlog(
    leader: &Replica<Sleeper>,
    request: impl Future<Output = String>,
) -> String {
    let milliseconds = [[100; 7].as_slice(), &[0; 30]].concat();
    let (leader, mut sessions) = (leader.as_leader(), Vec::new());
    for _ in &milliseconds {
        sessions.push(leader.open_session().await.unwrap());
    }
    let begin = |(session, command)| leader.begin_write(session, 1, command).unwrap();
    let writes = Vec::from_iter(sessions.into_iter().zip(milliseconds).map(begin));
    sleep(Duration::from_millis(350)).await;
    let id = request.await;
    for write in writes {
        write.await.unwrap();
    }
    id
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
    let slow_links = |delay| {
        let followers = cluster.ids().into_iter().filter(|id| *id != leader);
        followers.for_each(|id| cluster.delay(leader, id, delay));
    };
    let overlapped = OnceLock::new();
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
        // The followers commit the entry, and the response then waits for the leader's disk.
        (
            "write > sync",
            case(async {
                cluster.slow_disk(leader, DELAY);
                answered(write(leader)).await
            }),
        ),
        // The majority arrives during the leader's sync of a later write.
        (
            "write > majority",
            case(async {
                cluster.slow_disk(leader, 2 * DELAY);
                slow_links(DELAY * 3 / 2);
                let later = async {
                    sleep(LATER).await;
                    write(leader).await.unwrap();
                };
                let (_, id) = tokio::join!(later, answered(write(leader)));
                overlapped.get_or_init(|| id).clone()
            }),
        ),
        (
            "write > wait for backlog",
            case(during_backlog(&cluster[leader], answered(write(leader)))),
        ),
        (
            "write > wait for backlog",
            case(async {
                let replica = &cluster[leader];
                let session = replica.as_leader().open_session().await.unwrap();
                during_backlog(replica, answered(replica.as_leader().write(session, 1, 0))).await
            }),
        ),
        (
            "write > wait for leader",
            case(async {
                cluster.isolate(follower);
                let has_none = async || cluster[follower].status().leader.is_none();
                let waited = cluster.wait_until("the follower knows no leader", has_none);
                waited.await.unwrap();
                let reconnect = async {
                    sleep(DELAY).await;
                    cluster.heal_all();
                };
                tokio::join!(reconnect, answered(write(follower))).1
            }),
        ),
    ];
    let heal = async || {
        slow_disks(Duration::ZERO);
        slow_links(Duration::ZERO);
        sleep(5 * DELAY).await;
    };
    check(&collector, cases, heal).await;
    let trace = Trace::received(&collector, overlapped.get().unwrap());
    assert_eq!(trace.spans("write > sync").count(), 1, "{trace}");
}
