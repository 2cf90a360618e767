//! The work of three members for a put or a get, in counts that do not depend on the machine's speed.

use crate::support::Cluster;
use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate::protocol::Pending;
use quorate_kv::proto::command::Kind;
use quorate_kv::proto::{Command, GetRequest, OpenSessionRequest, Put, WriteRequest};
use quorate_raft::{Entry, Index, Message, Payload, Position, SessionId, Term};
use quorate_test_macros::simulated;
use quorate_wire::Wire;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::runtime::{Builder, Runtime};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[simulated(flavor = "current_thread")]
async fn a_lone_put_takes_one_sync_of_each_member() {
    let cluster = Cluster::start().await;
    let client = cluster.client().await;
    client.put("key", "opens a session").await.unwrap();
    let syncs = || -> u64 {
        let nodes = cluster.members().map(|member| member.replica.node());
        nodes.map(|node| node.log().rounds()).sum()
    };
    let mut counts = Vec::new();
    for _ in 0..11 {
        let before = syncs();
        for _ in 0..20 {
            client.put("key", "value").await.unwrap();
        }
        counts.push(syncs() - before);
    }
    // A slow follower shares its syncs, and may still owe some to the puts before.
    let is_expected = |count| (40..=62).contains(count);
    assert!(counts.iter().all(is_expected), "{counts:?}");
    cluster.stop().await;
}

const BATCH: u64 = 64;

/// The members' work for one request of a batch.
#[derive(Debug, Default)]
struct Work {
    allocations: f64,
    allocated_bytes: f64,
    writes: f64,
}

/// The system calls with which this thread has written.
fn writes() -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    let count = counters.lines().find_map(|it| it.strip_prefix("syscw: "));
    count.unwrap().parse().unwrap()
}

/// Sends batches from another thread. The members run on this one, whose work is counted. Their disk threads work only for a
/// whole batch.
fn measure(members: &Runtime, warm_up: u64, counted: u64, send: impl Fn(u64) + Sync) -> Work {
    let mut work = Work::default();
    for batch in 0..warm_up + counted {
        let (done, answered) = tokio::sync::oneshot::channel::<()>();
        let before = writes();
        let allocated = std::thread::scope(|scope| {
            scope.spawn(|| {
                send(batch);
                drop(done);
            });
            allocation_counter::measure(|| drop(members.block_on(answered)))
        });
        if batch >= warm_up {
            let share = |count| count as f64 / (counted * BATCH) as f64;
            work.allocations += share(allocated.count_total);
            work.allocated_bytes += share(allocated.bytes_total);
            work.writes += share(writes() - before);
        }
    }
    eprintln!("{work:.2?}");
    work
}

#[simulated]
fn a_put_in_a_batch_of_64_takes_few_allocations() {
    let (members, clients) = (runtime(), runtime());
    let cluster = members.block_on(Cluster::start());
    let client = clients.block_on(cluster.client());
    // The first batches open sessions, and a driver gets its large buffer only after some hundred turns.
    let work = measure(&members, 100, 100, |_| {
        let puts = (0..BATCH).map(|key| client.put(format!("key {key}"), vec![7; 256]));
        clients.block_on(try_join_all(puts)).unwrap();
    });
    assert!((1.0..=8.0).contains(&work.allocations), "{work:?}");
    members.block_on(cluster.stop());
}

#[simulated]
fn a_call_for_each_request_takes_little_memory_and_shares_its_writes() {
    let (members, clients) = (runtime(), runtime());
    let cluster = members.block_on(Cluster::start());
    let leader = members.block_on(cluster.leader());
    let stub = clients.block_on(leader.stub());
    let (stub, sessions) = (&stub, OnceLock::new());
    let key = |number: u64| format!("key {number}").into();
    let puts = measure(&members, 10, 10, |batch| {
        let sessions = sessions.get_or_init(|| {
            let open = |_| async { stub.clone().open_session(OpenSessionRequest {}).await };
            clients
                .block_on(try_join_all((0..BATCH).map(open)))
                .unwrap()
        });
        let put = |number: u64| async move {
            let (key, value) = (key(number), vec![7; 256].into());
            let request = WriteRequest {
                session: sessions[number as usize].get_ref().session,
                sequence: batch + 1,
                command: Some(Command {
                    kind: Some(Kind::Put(Put { key, value })),
                }),
            };
            stub.clone().write(request).await
        };
        clients.block_on(try_join_all((0..BATCH).map(put))).unwrap();
    });
    let gets = measure(&members, 1, 10, |_| {
        let get = |number| async move { stub.clone().get(GetRequest { key: key(number) }).await };
        clients.block_on(try_join_all((0..BATCH).map(get))).unwrap();
    });
    for (work, bytes_max) in [(puts, 19_000.0), (gets, 13_000.0)] {
        assert!((10.0..=45.0).contains(&work.allocations), "{work:?}");
        assert!(work.allocated_bytes <= bytes_max, "{work:?}");
        assert!(work.writes > 0.0 && work.writes <= 0.25, "{work:?}");
    }
    members.block_on(cluster.stop());
}

#[test]
fn a_follower_reads_entries_without_intermediate_messages() {
    let entry = |sequence| Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1),
            sequence,
            command: Bytes::from(vec![7; 256]),
        },
    };
    let append = Message::Append {
        term: Term(1),
        prev: Position::default(),
        entries: (1..=BATCH).map(entry).collect(),
        commit: Index(0),
        round: 1,
    };
    let bytes = quorate_wire::protobuf::encode(&append);
    let mut decoded = None;
    let allocated = allocation_counter::measure(|| decoded = Message::decode(bytes).ok());
    assert_eq!(decoded, Some(append));
    let for_each_entry = allocated.bytes_total / BATCH;
    eprintln!("{for_each_entry} bytes for each entry");
    assert!((1..=140).contains(&for_each_entry), "{for_each_entry}");
}

#[test]
fn a_waiting_request_is_hashed_once_to_enter_and_once_to_answer() {
    static HASHES: AtomicU32 = AtomicU32::new(0);

    #[derive(PartialEq, Eq)]
    struct Request;

    impl Hash for Request {
        fn hash<H: Hasher>(&self, _: &mut H) {
            HASHES.fetch_add(1, Ordering::Relaxed);
        }
    }

    let pending = Pending::new(8, 100);
    // An empty map would not hash a key that it looks up.
    let _first = pending.enter((1, Request), 1).unwrap();
    let before = HASHES.load(Ordering::Relaxed);
    let mut second = pending.enter((2, Request), 1).unwrap();
    pending.answer(&(2, Request), 'a');
    assert_eq!(second.answer.try_recv(), Ok('a'));
    assert_eq!(HASHES.load(Ordering::Relaxed) - before, 2);
}
