//! The disk keeps the contract of a `Store`, and gives the same results as the table in memory that is model-checked.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

#[path = "store/cluster.rs"]
mod cluster;
#[path = "store/compression.rs"]
mod compression;
#[path = "store/damage.rs"]
mod damage;
#[path = "store/faults.rs"]
mod faults;
#[path = "store/grpc.rs"]
mod grpc;
#[path = "store/host.rs"]
mod host;
#[path = "store/internals/mod.rs"]
mod internals;
#[path = "store/members.rs"]
mod members;
#[path = "store/pages.rs"]
mod pages;
#[path = "store/peers.rs"]
mod peers;
#[path = "store/rescue.rs"]
mod rescue;
#[path = "store/space.rs"]
mod space;
#[path = "store/spans.rs"]
mod spans;
#[path = "store/tasks.rs"]
mod tasks;
#[path = "store/timeouts.rs"]
mod timeouts;

use bytes::Bytes;
use quorate::replica::Outcome;
use quorate::stored::{Store, StoreError, StoreOptions, StoredReplica, check_store};
use quorate::testing::Cluster;
use quorate::{GroupId, RequestError};
use quorate_etcd::disk::{Disk, Proto, Reader};
use quorate_etcd::internals::Tree;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Command, Sweep};
use quorate_etcd_core::pb::request_op::Request;
use quorate_etcd_core::{MemoryTable, Table, TableMut, Writer, pb};
use quorate_tests::programs;
use quorate_tests::uses_simulation;
use std::time::Duration;

fn txn(request: Request) -> Kind {
    let request = Some(request);
    Kind::Txn(pb::TxnRequest {
        success: vec![pb::RequestOp { request }],
        ..Default::default()
    })
}

fn put(key: &'static str, lease: i64) -> Kind {
    txn(Request::Put(pb::PutRequest {
        key: key.into(),
        // Long enough for a file of its own.
        value: key.repeat(400).into(),
        lease,
        ..Default::default()
    }))
}

fn delete(key: &'static str, end: &'static str) -> Kind {
    txn(Request::Delete(pb::DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    }))
}

/// Batches of different sizes make each scan meet stored entries, changed ones and deleted ones.
fn commands() -> Vec<Kind> {
    let sweep = Sweep {
        revision: 9,
        changes_max: 3,
        bytes_max: 1 << 20,
    };
    vec![
        Kind::Grant(pb::LeaseGrantRequest { id: -1, ttl: 5 }),
        put("b", -1),
        put("d", 0),
        put("a", -1),
        put("c", 0),
        put("b", 0),
        delete("d", ""),
        put("e", -1),
        delete("b", "e"),
        put("c", 7),
        Kind::Revoke(-1),
        put("a", 0),
        Kind::Compact(9),
        Kind::Sweep(sweep),
        Kind::Sweep(sweep),
        Kind::Sweep(sweep),
    ]
}

fn contents(reader: &Reader) -> Result<MemoryTable, StoreError> {
    let mut table = MemoryTable::default();
    reader.scan(b"a", b"z", &mut |key, value| {
        table.0.insert(key.to_vec(), Bytes::copy_from_slice(value));
        Ok(true)
    })?;
    // A store has no summary before its first batch.
    Writer::open(&mut table)?.finish();
    Ok(table)
}

#[test]
fn the_disk_keeps_the_contract_and_equals_the_table_in_memory() {
    let mut table = MemoryTable::default();
    Writer::open(&mut table).unwrap().finish();
    let mut expected = vec![table.clone()];
    for command in commands() {
        let mut writer = Writer::open(&mut table).unwrap();
        writer.apply(&command).unwrap();
        writer.finish();
        expected.push(table.clone());
    }
    let contents = |reader: &Reader| {
        let table = contents(reader)?;
        assert!(expected.contains(&table), "{table:?}");
        Ok(table)
    };
    let commands = commands().into_iter().map(Some);
    let commands = commands.map(|kind| Proto(Command { kind, caller: None }));
    check_store(Disk::open, commands, contents).unwrap();
}

/// fjall creates its journal before the file that marks the database as complete.
#[test]
fn the_disk_opens_after_an_interrupted_first_start() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().join("store");
    std::fs::create_dir(&store).unwrap();
    std::fs::write(store.join("0.jnl"), "").unwrap();
    Disk::open(dir.path()).unwrap();
}

#[uses_simulation]
#[test]
fn a_saved_snapshot_and_a_restored_directory_survive_a_power_failure() {
    quorate_lockstep::simulate(8, || {
        let host = quorate_lockstep::Host::named("operator");
        std::env::set_current_dir(std::env::temp_dir()).unwrap();
        std::fs::create_dir("old").unwrap();
        drop(Disk::open("old".as_ref()).unwrap());
        for line in [
            "save first --data-dir old",
            "restore first --data-dir new",
            "save second --data-dir new",
        ] {
            let mut command = crate::programs::command(env!("CARGO_BIN_EXE_quorate-etcd"));
            let output = host.run(|| command.args(line.split(' ')).output().unwrap());
            assert!(output.status.success(), "{line}: {output:?}");
            host.lose_power();
        }
        assert_eq!(
            std::fs::read("first").unwrap(),
            std::fs::read("second").unwrap()
        );
    });
}

async fn single_member(log_bytes: u64) -> Cluster<StoredReplica<Disk>> {
    let cluster = Cluster::start(1, move |node, dir| {
        let mut options = StoreOptions::default();
        options.log_bytes = log_bytes;
        Ok(StoredReplica::start(
            node,
            GroupId(1),
            options,
            Disk::open(dir)?,
        )?)
    });
    cluster.await.unwrap()
}

/// This is not simulated, because one of fjall's workers spins after a flush until another one runs.
#[tokio::test]
async fn a_compaction_drops_the_overwritten_entries_that_scans_would_step_over() {
    let cluster = single_member(16 << 20).await;
    let member = &cluster[cluster.leader().await.unwrap()];
    let apply = async |kind| {
        member
            .apply(Proto(Command {
                kind: Some(kind),
                caller: None,
            }))
            .await
            .unwrap()
    };
    let put = |key: u8| pb::RequestOp {
        request: Some(Request::Put(pb::PutRequest {
            key: vec![key].into(),
            value: vec![0; 1500].into(),
            ..Default::default()
        })),
    };
    let success = Vec::from_iter((0..50).map(put));
    for _ in 0..40 {
        apply(Kind::Txn(pb::TxnRequest {
            success: success.clone(),
            ..Default::default()
        }))
        .await;
    }
    // Each of the 2 000 puts writes two entries of the history, and overwrites that of its key.
    let entries = async || member.query_local(Reader::stored_entries).await.unwrap();
    assert!(entries().await > 5_900);
    apply(Kind::Compact(41)).await;
    let dropped = async {
        while entries().await > 4_300 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), dropped)
        .await
        .expect("the overwritten entries are dropped");
}

#[uses_simulation]
#[test]
fn keys_survive_a_power_failure_after_the_log_was_cut() {
    quorate::testing::simulate(3, async || {
        let mut cluster = single_member(1024).await;
        let id = cluster.leader().await.unwrap();
        for _ in 0..10 {
            let kind = Some(put("abc", 0));
            cluster[id]
                .apply(Proto(Command { kind, caller: None }))
                .await
                .unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let read = |reader: &Reader| contents(reader).unwrap();
        let before = cluster[id].query(read).await.unwrap();
        cluster.lose_power(id).await.unwrap();
        cluster.restart(id).await.unwrap();
        cluster[id].ready(Duration::from_secs(10)).await.unwrap();
        assert_eq!(cluster[id].query(read).await.unwrap(), before);
    });
}

#[uses_simulation(or_real_time)]
#[test]
fn the_disk_has_only_the_last_answer_even_if_an_earlier_release_has_stored_more() {
    quorate::testing::simulate(4, async || {
        let mut cluster = single_member(16 << 20).await;
        let id = cluster.leader().await.unwrap();
        let mut sessions = Vec::new();
        for _ in 0..4 {
            sessions.push(cluster[id].new_session().await.unwrap());
        }
        let write = async |member: &StoredReplica<Disk>, number: usize| {
            member.ready(Duration::from_secs(10)).await.unwrap();
            let kind = Some(put("abc", 0));
            let command = Proto(Command { kind, caller: None });
            member.apply_in(sessions[number], 1, command).await
        };
        let mut first_answer = None;
        for numbers in [0..1, 1..2, 2..4] {
            for number in numbers.clone() {
                write(&cluster[id], number).await.unwrap();
            }
            let retried = write(&cluster[id], numbers.start).await;
            assert!(matches!(retried, Ok(Outcome::Repeated(_))), "{retried:?}");
            cluster.stop(id).await.unwrap();

            let dir = cluster.dir(id);
            let mut answers = Disk::open(&dir).unwrap().notes().unwrap();
            answers.retain(|(key, _)| sessions.iter().any(|it| it.0 == *key));
            let keys = Vec::from_iter(answers.iter().map(|(key, _)| *key));
            assert_eq!(keys, [sessions[numbers.end - 1].0]);
            let (key, value) = first_answer.get_or_insert(answers.remove(0));
            if numbers.end == 2 {
                let mut transaction = Tree::open(&dir.join("store")).unwrap().reader().begin();
                transaction.put([&[1][..], &key.to_be_bytes()].concat(), value);
                transaction.commit().unwrap();
            }
            cluster.restart(id).await.unwrap();
        }
        let retried = [write(&cluster[id], 2).await, write(&cluster[id], 3).await];
        let is_expected = matches!(
            retried,
            [Err(RequestError::ResponseLost), Ok(Outcome::Repeated(_))]
        );
        assert!(is_expected, "{retried:?}");
    });
}
