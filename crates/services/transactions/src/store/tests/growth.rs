//! The work of a request does not grow with the transactions that it does not touch.

use super::*;
use crate::participant::tests::Detached;
use std::cell::Cell;
use std::ops::{Bound, RangeBounds};

const MANY: u64 = 500;

/// Longer than any test takes.
const HOUR: Duration = Duration::from_secs(3600);

fn key(number: u64) -> Bytes {
    format!("{number:04}").into()
}

fn puts(keys: &[u64]) -> Vec<Operation> {
    Vec::from_iter(keys.iter().map(|it| Operation::put(key(*it), "value")))
}

impl EmbeddedStore {
    /// Prepares a transaction that may wait for its locks for `wait`.
    fn ask(&mut self, member: &Detached, number: u64, keys: &[u64], wait: Duration) {
        let (id, operations) = (id(number), puts(keys));
        self.attempt(Parked {
            txn: txn(number),
            work: Work { id, operations },
            vote: member.voter(txn(number)),
            until: Instant::now() + wait,
        });
    }

    fn prepared(&mut self) -> Vec<u64> {
        Vec::from_iter(self.in_doubt().iter().map(|txn| txn.number))
    }
}

#[tokio::test]
async fn a_decision_retries_only_the_waiter_that_is_next_for_its_key() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    let member = Detached::new(&node, GROUP);
    for number in 1..=MANY {
        embedded.ask(&member, number, &[0], HOUR);
    }
    embedded.ask(&member, MANY + 1, &[1], HOUR);
    store.state().attempts.set(0);
    embedded.carry_out(MANY + 1, Decision::Commit);
    embedded.carry_out(1, Decision::Commit);
    assert_eq!(embedded.prepared(), [2]);
    assert_eq!(store.state().attempts.get(), 1);
    drop(embedded);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn waiters_get_their_locks_in_the_order_of_their_arrival() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (_, mut embedded) = Store::open(&node, GROUP).unwrap();
    let member = Detached::new(&node, GROUP);
    let keys: [&[u64]; 8] = [&[0, 1], &[2], &[1, 2], &[1], &[1, 0], &[0], &[2], &[2]];
    for (number, keys) in (1..).zip(keys) {
        embedded.ask(&member, number, keys, HOUR);
    }
    member.abort(&mut embedded, txn(4));
    // 3 now waits for the key 2, and keeps its place before 7. 5 is older than 6, although its first key is higher.
    for (ended, prepared) in [
        (1, &[2, 5][..]),
        (5, &[2, 6]),
        (2, &[3, 6]),
        (3, &[6, 7]),
        (7, &[6, 8]),
    ] {
        embedded.carry_out(ended, Decision::Commit);
        assert_eq!(embedded.prepared(), prepared, "after {ended}");
    }
    assert_eq!(embedded.parked.len(), 0);

    embedded.ask(&member, 9, &[0], Duration::from_millis(5));
    embedded.ask(&member, 10, &[0], HOUR);
    tokio::time::sleep(Duration::from_millis(5)).await;
    embedded.idle().unwrap();
    let refusal = format!("0000 is locked by transaction {}", id(6));
    assert_eq!(member.refusal(txn(9)), Some(refusal));
    embedded.carry_out(6, Decision::Abort);
    assert_eq!(embedded.prepared(), [8, 10]);
    drop(embedded);
    node.shutdown().await.unwrap();
}

/// A range that counts how often its start is read.
struct Counted<'a>(std::ops::Range<Bytes>, &'a Cell<u64>);

impl RangeBounds<Bytes> for Counted<'_> {
    fn start_bound(&self) -> Bound<&Bytes> {
        self.1.set(self.1.get() + 1);
        self.0.start_bound()
    }

    fn end_bound(&self) -> Bound<&Bytes> {
        self.0.end_bound()
    }
}

#[tokio::test]
async fn a_scan_does_not_visit_the_writers_of_other_keys() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    for number in 1..=MANY {
        let mut operations = puts(&[3 * number, 3 * number + 1]);
        operations.push(Action::Absent.on(key(3 * number + 2)));
        embedded.try_prepare(number, operations).unwrap();
    }
    // 9 only reads the key 29.
    let comparisons = Cell::new(0);
    let range = Counted(key(29)..key(34), &comparisons);
    assert_eq!(store.state().writers_of(range), [txn(10), txn(11)]);
    assert!(comparisons.get() < 10, "{}", comparisons.get());
    drop(embedded);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_status_of_a_transaction_reads_no_prepared_transaction() {
    let temp = tempfile::tempdir().unwrap();
    let node = node(temp.path()).await;
    let (store, mut embedded) = Store::open(&node, GROUP).unwrap();
    // A retry has the id of the first attempt.
    for number in [1, 2] {
        let (id, locks) = (id(1), Default::default());
        embedded.collect(Record::Prepared(txn(number), Prepared { id, locks }));
    }
    embedded.carry_out(1, Decision::Abort);
    let prepared = std::mem::take(&mut store.state().prepared);
    assert_eq!(store.transaction_status(id(1)), Some(None));
    store.state().prepared = prepared;
    embedded.carry_out(2, Decision::Commit);
    let committed = Some(Some(Decision::Commit));
    assert_eq!(store.transaction_status(id(1)), committed);
    drop(embedded);
    node.shutdown().await.unwrap();
}
