//! The embedded store: what is locked, what is refused, what a restart finds.

mod growth;

use super::*;
use crate::id::Mark;
use crate::{Action, Operation};
use quorate::task;
use quorate::{NodeId, NodeOptions};
use std::path::Path;

const ME: NodeId = NodeId(1);
const GROUP: GroupId = GroupId(2);

fn txn(number: u64) -> TxnId {
    TxnId {
        coordinator: ME,
        epoch: 1,
        number,
    }
}

fn id(nonce: u64) -> TransactionId {
    TransactionId {
        coordinator: ME,
        since: Mark::default(),
        nonce,
    }
}

async fn node(data: &Path) -> Node {
    let alone = [(ME, "127.0.0.1:0")];
    let options = NodeOptions::new("store", ME, alone, data);
    Node::open(options).await.unwrap()
}

impl EmbeddedStore {
    /// Prepares as a participant does, without anybody who waits for a vote.
    fn try_prepare(&mut self, number: u64, operations: Vec<Operation>) -> Result<(), String> {
        let id = id(number);
        let resolved = self.store.state().resolve(&Work { id, operations });
        let prepared = resolved.map_err(|refused| refused.to_string())?;
        self.collect(Record::Prepared(txn(number), prepared));
        Ok(())
    }

    fn carry_out(&mut self, number: u64, decision: Decision) {
        if self.store.state().prepared.contains_key(&txn(number)) {
            self.settle(txn(number), decision);
        }
    }

    /// Has everything on the disk.
    fn sync(&mut self) {
        self.append_if_any();
        let (tell, told) = std::sync::mpsc::channel();
        let done = Box::new(move || tell.send(()).unwrap());
        let next = self.log.append(self.group, vec![], done).unwrap();
        told.recv().unwrap();
        self.last = next;
        self.durable.store(next, Ordering::Release);
    }

    fn append_if_any(&mut self) {
        if !self.collected.records.is_empty() {
            self.append();
        }
    }
}

fn value(store: &Store, key: &'static str) -> Option<Bytes> {
    store
        .peek(&Bytes::from_static(key.as_bytes()))
        .unwrap()
        .value
}

fn all(store: &Store) -> Vec<(Bytes, Bytes)> {
    let (items, more) = store
        .snapshot(&Bytes::new(), &Bytes::new())
        .page(1000)
        .unwrap();
    assert!(!more);
    items
}

#[tokio::test]
async fn a_transaction_takes_effect_when_it_commits_and_its_locks_keep_others_away() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    for name in ["values", "own"] {
        let keyspace = embedded.db.keyspace(name, || unreachable!()).unwrap();
        assert_eq!(*keyspace.config.filter_block_partitioning_policy, [true]);
    }
    embedded
        .try_prepare(1, vec![Operation::add("a", 5)])
        .unwrap();
    assert_eq!(value(&store, "a"), None);
    let refused = embedded.try_prepare(2, vec![Operation::put("a", "x")]);
    let expected = "a is locked by transaction 1-0.0-0000000000000001";
    assert_eq!(refused, Err(expected.to_owned()));
    // What is only looked at is locked, too.
    embedded.carry_out(1, Decision::Commit);
    embedded
        .try_prepare(3, vec![Operation::expect("a", "5")])
        .unwrap();
    assert!(
        embedded
            .try_prepare(4, vec![Operation::add("a", 1)])
            .is_err()
    );
    embedded.carry_out(3, Decision::Abort);
    embedded
        .try_prepare(5, vec![Operation::add("a", 1)])
        .unwrap();
    embedded.carry_out(5, Decision::Abort);
    assert_eq!(value(&store, "a").unwrap(), "5");
    assert_eq!(
        store.transaction_status(id(1)),
        Some(Some(Decision::Commit))
    );
    assert_eq!(store.transaction_status(id(5)), Some(Some(Decision::Abort)));
    assert_eq!(store.transaction_status(id(6)), None);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn what_cannot_be_done_is_refused_with_the_reason() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (_, mut embedded) = Store::open(&node, GROUP).unwrap();
    let operations = vec![Operation::add("a", 5), Operation::put("b", "text")];
    embedded.try_prepare(1, operations).unwrap();
    embedded.carry_out(1, Decision::Commit);
    let absent = || Action::Absent;
    for (operation, reason) in [
        (
            Operation::add("a", -6),
            "a is 5, and -6 would take it below zero",
        ),
        (
            Operation::add("c", -1),
            "c is 0, and -1 would take it below zero",
        ),
        (Operation::add("b", 1), "b is not a number"),
        (
            Operation::add("a", i64::MAX),
            "a would overflow a 64-bit integer",
        ),
        (Operation::expect("a", "6"), "a is 5"),
        (Operation::expect("c", "6"), "c does not exist"),
        (absent().on("a"), "a is 5"),
    ] {
        assert_eq!(
            embedded.try_prepare(2, vec![operation]),
            Err(reason.to_owned())
        );
    }
    // Each sees what those before it did; what was refused has locked nothing.
    let operations = vec![
        absent().on("c"),
        Operation::add("c", 3),
        Operation::add("c", -3),
        Operation::expect("c", "0"),
        Action::Delete.on("a"),
        absent().on("a"),
    ];
    embedded.try_prepare(3, operations).unwrap();
    embedded.carry_out(3, Decision::Commit);
    assert_eq!(embedded.store.peek(&"a".into()).unwrap().value, None);
    assert_eq!(
        embedded.store.peek(&"c".into()).unwrap().value.unwrap(),
        "0"
    );
    node.shutdown().await.unwrap();
}

/// Transactions with and without an outcome, checkpoints in between, and a restart after each: whatever is durable
/// comes back, with its locks, and once.
#[tokio::test]
async fn a_restart_finds_what_was_there_with_and_without_checkpoints() {
    let temp = tempfile::tempdir().unwrap();
    let mut expected = Vec::new();
    for round in 0..6_u64 {
        let node = node(temp.path()).await;
        let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
        assert_eq!(all(&store), expected, "round {round}");
        let doubts: Vec<TxnId> = embedded.in_doubt();
        let open: Vec<TxnId> = (1..=round).map(|number| txn(number * 10)).collect();
        assert_eq!(doubts, open, "round {round}");
        if round > 0 {
            let locked = embedded.try_prepare(1, vec![Operation::add("locked 1", 1)]);
            assert!(
                locked.unwrap_err().contains("is locked by"),
                "round {round}"
            );
        }

        let first = round * 10 + 1;
        embedded
            .try_prepare(first, vec![Operation::add("sum", 7)])
            .unwrap();
        embedded.carry_out(first, Decision::Commit);
        // Told twice, done once.
        embedded.carry_out(first, Decision::Commit);
        let number = (round + 1) * 10;
        let lock = Operation::add(format!("locked {}", round + 1), 1);
        embedded.try_prepare(number, vec![lock]).unwrap();
        if round % 2 == 0 {
            // The checkpoint goes up to here ...
            embedded.sync();
            embedded.store.state().recent_bytes = CHECKPOINT_BYTES;
            embedded.begin_checkpoint();
            embedded.end_checkpoint().unwrap();
            assert!(embedded.leaving.is_none());
            assert!(store.state().recent.is_empty());
            assert_eq!(all(&store).len(), 1 + expected.len().saturating_sub(1));
        }
        // ... and this comes after it.
        embedded
            .try_prepare(first + 1, vec![Operation::add("sum", 1)])
            .unwrap();
        embedded.carry_out(first + 1, Decision::Commit);
        embedded.sync();
        expected = vec![("sum".into(), ((round + 1) * 8).to_string().into())];
        assert_eq!(all(&store), expected);
        drop((store, embedded));
        node.shutdown().await.unwrap();
    }
}

#[quorate_test_macros::uses_simulation]
#[test]
fn a_checkpoint_survives_a_power_failure() {
    let test = async || {
        let [data, copy] = ["data", "copy"].map(|name| std::env::temp_dir().join(name));
        let first = node(&data).await;
        let (store, mut embedded) = Store::open(&first, GROUP).unwrap();
        let operations = vec![Operation::add("sum", 7)];
        embedded.try_prepare(1, operations).unwrap();
        embedded.carry_out(1, Decision::Commit);
        embedded.sync();
        store.state().recent_bytes = CHECKPOINT_BYTES;
        embedded.begin_checkpoint();
        embedded.end_checkpoint().unwrap();
        quorate_lockstep::Host::named("node").copy_files(&data, &copy, true);
        drop((store, embedded));
        first.shutdown().await.unwrap();

        let (store, _embedded) = Store::open(&node(&copy).await, GROUP).unwrap();
        assert_eq!(all(&store), [("sum".into(), "7".into())]);
        assert!(store.state().recent.is_empty(), "the log was replayed");
    };
    quorate_lockstep::simulate(5, || {
        tokio::runtime::Runtime::new().unwrap().block_on(test())
    });
}

#[tokio::test]
async fn files_that_lack_the_last_checkpoint_are_refused() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    let operations = vec![Operation::add("sum", 7)];
    embedded.try_prepare(1, operations).unwrap();
    embedded.carry_out(1, Decision::Commit);
    embedded.sync();
    store.state().recent_bytes = CHECKPOINT_BYTES;
    embedded.begin_checkpoint();
    embedded.end_checkpoint().unwrap();
    drop((store, embedded));

    std::fs::remove_dir_all(temp.path().join("store-2")).unwrap();
    let error = Store::open(&node, GROUP).err().unwrap().to_string();
    assert!(error.contains("store-2 are missing or older"), "{error}");

    // The log still shows the loss, and a refused start creates nothing that the next one would accept.
    std::fs::remove_file(temp.path().join("store-2.checkpoint")).unwrap();
    for _ in 0..2 {
        let error = Store::open(&node, GROUP).err().unwrap().to_string();
        assert!(error.contains("store-2 are missing or older"), "{error}");
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_missing_keyspace_or_list_is_refused_although_the_checkpoint_is_there() {
    for missing in ["keyspaces/1/current", "keyspaces/1"] {
        let temp = tempfile::tempdir().unwrap();
        let node = node(temp.path()).await;
        let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
        let operations = vec![Operation::add("sum", 7)];
        embedded.try_prepare(1, operations).unwrap();
        embedded.carry_out(1, Decision::Commit);
        embedded.sync();
        store.state().recent_bytes = CHECKPOINT_BYTES;
        embedded.begin_checkpoint();
        embedded.end_checkpoint().unwrap();
        drop((store, embedded));

        let path = temp.path().join("store-2").join(missing);
        std::fs::rename(path, temp.path().join("away")).unwrap();
        for _ in 0..2 {
            let error = Store::open(&node, GROUP).err().unwrap().to_string();
            assert!(error.contains("store-2 is damaged"), "{missing}: {error}");
        }
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn the_scrub_names_a_damaged_journal_table_or_list() {
    for (damaged, offset) in [
        ("0.jnl", 35),
        ("tables", 35),
        ("keyspaces/1/current", 0),
        ("keyspaces/1/current", 8),
    ] {
        let temp = tempfile::tempdir().unwrap();
        let node = node(temp.path()).await;
        let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
        let operations = vec![Operation::add("sum", 7)];
        embedded.try_prepare(1, operations).unwrap();
        embedded.carry_out(1, Decision::Commit);
        embedded.sync();
        store.state().recent_bytes = CHECKPOINT_BYTES;
        embedded.begin_checkpoint();
        embedded.end_checkpoint().unwrap();
        let values = &embedded.files.keyspaces[0];
        let file = match damaged {
            "tables" => {
                values.rotate_memtable_and_wait().unwrap();
                let mut tables = values.path().join("tables").read_dir().unwrap();
                tables.next().unwrap().unwrap().path()
            }
            other => temp.path().join("store-2").join(other),
        };
        embedded.files.scrub(&|| Ok(()));
        assert_eq!((store.damage(), store.scrubs()), (None, 1));

        let opened = std::fs::File::options().write(true).open(&file).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&opened, b"??", offset).unwrap();
        embedded.files.scrub(&|| Ok(()));
        let damage = store.damage().unwrap();
        assert!(damage.contains(file.to_str().unwrap()), "{damage}");
        drop((store, embedded));
        node.shutdown().await.unwrap();
    }
}

/// The files never get ahead of the log: what was not durable is not in a checkpoint.
#[tokio::test]
async fn a_checkpoint_waits_for_the_log() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    embedded
        .try_prepare(1, vec![Operation::add("a", 1)])
        .unwrap();
    embedded.carry_out(1, Decision::Commit);
    embedded.append();
    store.state().recent_bytes = CHECKPOINT_BYTES;
    embedded.begin_checkpoint();
    embedded.durable.store(0, Ordering::Release);
    embedded.end_checkpoint().unwrap();
    assert!(embedded.leaving.is_some());
    assert_eq!(store.state().files.get("a").unwrap(), None);
    // Read all the same, and changed meanwhile.
    assert_eq!(value(&store, "a").unwrap(), "1");
    embedded
        .try_prepare(2, vec![Action::Delete.on("a")])
        .unwrap();
    embedded.carry_out(2, Decision::Commit);
    assert_eq!(value(&store, "a"), None);
    assert_eq!(all(&store), []);
    embedded.sync();
    embedded.end_checkpoint().unwrap();
    assert_eq!(&*store.state().files.get("a").unwrap().unwrap(), b"1");
    assert_eq!(value(&store, "a"), None);
    assert_eq!(all(&store), []);
    drop((store, embedded));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn lists_are_in_order_and_in_pages_over_files_and_memory() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    for (number, keys) in [
        (1, ["b", "d", "f"]),
        (2, ["a", "c", "d"]),
        (3, ["e", "f", "g"]),
    ] {
        let puts = keys
            .map(|key| Operation::put(key, number.to_string()))
            .to_vec();
        embedded.try_prepare(number, puts).unwrap();
        embedded.carry_out(number, Decision::Commit);
        embedded.sync();
        if number < 3 {
            store.state().recent_bytes = CHECKPOINT_BYTES;
            embedded.begin_checkpoint();
        }
        if number < 2 {
            embedded.end_checkpoint().unwrap();
        }
    }
    let text = |items: &[(Bytes, Bytes)]| {
        let pairs = items
            .iter()
            .map(|(key, value)| [&key[..], &value[..]].concat());
        pairs
            .map(|pair| String::from_utf8(pair).unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let list = |start: &'static str, end: &'static str, limit| {
        let (items, more) = store
            .snapshot(&start.into(), &end.into())
            .page(limit)
            .unwrap();
        (text(&items), more)
    };
    assert_eq!(
        list("", "", 100),
        ("a2 b1 c2 d2 e3 f3 g3".to_owned(), false)
    );
    assert_eq!(list("", "", 3), ("a2 b1 c2".to_owned(), true));
    assert_eq!(list("c", "f", 100), ("c2 d2 e3".to_owned(), false));
    assert_eq!(list("f", "", 2), ("f3 g3".to_owned(), false));
    assert_eq!(list("f", "c", 2), (String::new(), false));
    drop(embedded);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_read_waits_only_for_the_writer_that_was_prepared_at_its_start() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    let (key, add) = (Bytes::from_static(b"a"), Operation::add("a", 1));
    let operations = vec![add.clone(), Action::Absent.on("b")];
    embedded.try_prepare(1, operations).unwrap();
    let read = store.read(&key, Duration::from_millis(20)).await;
    assert!(
        matches!(read, Err(StoreError::InDoubt { id: of, .. }) if of == id(1)),
        "{read:?}"
    );
    let unchanged = store.read(&"b".into(), Duration::ZERO).await.unwrap();
    assert_eq!((unchanged.value, unchanged.locked_by), (None, Some(id(1))));

    let reader = store.clone();
    let reading = task::spawn(async move { reader.read(&key, Duration::from_secs(60)).await });
    tokio::task::yield_now().await;
    assert!(!reading.is_finished());
    embedded.carry_out(1, Decision::Commit);
    embedded.try_prepare(2, vec![add]).unwrap();
    let read = reading.await.unwrap().unwrap();
    assert_eq!(
        (read.value.unwrap(), read.locked_by),
        ("1".into(), Some(id(2)))
    );
    drop(embedded);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_scan_shows_one_moment_and_omits_keys_in_doubt() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    let put = |keys: &[&'static str], value: &'static str| {
        Vec::from_iter(keys.iter().map(|key| Operation::put(*key, value)))
    };
    let mut commit_to_files = |number, operations| {
        embedded.try_prepare(number, operations).unwrap();
        embedded.carry_out(number, Decision::Commit);
        embedded.sync();
        embedded.take_changes();
        embedded.end_checkpoint().unwrap();
    };
    let page = |key: &'static str, value: &'static str| vec![(key.into(), value.into())];
    let (all, no_wait) = (Bytes::new(), Duration::ZERO);
    commit_to_files(1, put(&["a", "b"], "1"));
    let mut snapshot = store.scan(&all, &all, no_wait).await;
    commit_to_files(2, put(&["a", "b", "c"], "2"));
    assert_eq!(snapshot.page(1).unwrap(), (page("a", "1"), true));
    assert_eq!(snapshot.page(1).unwrap(), (page("b", "1"), false));
    assert!(snapshot.doubt.is_none());

    embedded.try_prepare(3, put(&["a", "b"], "3")).unwrap();
    let mut snapshot = store.scan(&all, &all, no_wait).await;
    assert_eq!(snapshot.page(9).unwrap(), (page("c", "2"), false));
    assert!(matches!(snapshot.doubt, Some(StoreError::InDoubt { .. })));
    assert!(store.scan(&"c".into(), &all, no_wait).await.doubt.is_none());
    drop(embedded);
    node.shutdown().await.unwrap();
}
