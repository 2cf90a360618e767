//! The clients, and the record of their operations and of the store's revisions.

use super::client::Error;
use super::{Etcd, OPERATOR};
use crate::deployment::{BURST_CALLERS, BURST_INTERVAL, Check};
use crate::world::Node;
use fastrand::Rng;
use quorate_etcd_core::pb::{self, compare, request_op, response_op};
use quorate_tests::linearizability::{self, Answer, Operation, Recorded, Value};
use std::collections::BTreeMap;
use std::time::Duration;

const KEYS: usize = 4;

/// More than the numbers of all clients.
const SESSIONS_APART: usize = 100;

/// The revision of the first write to an empty store.
const FIRST_REVISION: i64 = 2;

/// The answers that the clients have received. Each revision is one put of a number that is used only once.
pub(super) struct Record {
    operations: Vec<Recorded>,
    /// The key and the number that each revision has written, as far as known.
    changes: BTreeMap<i64, (usize, u64)>,
    /// The highest revision in any answer or event.
    revision: i64,
    /// The number that each key was last seen to have.
    latest: [Value; KEYS],
    next_number: u64,
    /// The first revision that the watcher has not received.
    pub(super) watched: i64,
    /// No compaction has been requested beyond this revision.
    pub(super) compacted: i64,
}

impl Record {
    pub(super) fn new() -> Self {
        Record {
            operations: Vec::new(),
            changes: BTreeMap::new(),
            revision: 1,
            latest: [None; KEYS],
            next_number: 1,
            watched: FIRST_REVISION,
            compacted: FIRST_REVISION,
        }
    }

    /// Leaves out the revisions up to `revision`, which have changed other keys and may be compacted.
    pub(super) fn skip_to(&mut self, revision: i64) {
        (self.revision, self.watched, self.compacted) = (revision, revision + 1, revision + 1);
    }

    fn change(&mut self, revision: i64, change: (usize, u64)) -> Result<(), String> {
        self.revision = self.revision.max(revision);
        match *self.changes.entry(revision).or_insert(change) {
            known if known == change => Ok(()),
            known => Err(format!(
                "revision {revision} had the key and number {known:?}, and now has {change:?}"
            )),
        }
    }

    /// Records an answer with its revision, to a request that began when `floor` was the highest known one.
    fn answer(
        &mut self,
        recorded: &Recorded,
        answer: Answer,
        revision: i64,
        floor: i64,
    ) -> Result<(), String> {
        let (value, has_written) = match (recorded.operation, answer) {
            (_, Answer::Got(found) | Answer::Mismatched(found)) => (found, false),
            (Operation::Put(new) | Operation::CompareAndSwap { new, .. }, _) => (Some(new), true),
            (Operation::Get, _) => unreachable!("a read writes nothing"),
        };
        self.latest[recorded.key] = value;
        self.revision = self.revision.max(revision);
        if revision < floor + i64::from(has_written) {
            return Err(format!(
                "{recorded:?} has revision {revision}, but {floor} was known before"
            ));
        }
        let written = value.filter(|_| has_written);
        written.map_or(Ok(()), |number| {
            self.change(revision, (recorded.key, number))
        })
    }
}

fn key_bytes(key: usize) -> Vec<u8> {
    vec![b'k', b'0' + key as u8]
}

/// A number, and padding that depends on it. Runs of zeros look like a torn write.
fn value_bytes(number: u64) -> Vec<u8> {
    let mut bytes = number.to_be_bytes().to_vec();
    bytes.resize(
        [8, 8, 8, 300, 5000][number as usize % 5],
        [b'x', 0][number as usize % 2],
    );
    bytes
}

/// The key and the number of a pair, if the clients could have written it.
fn decode(pair: &pb::KeyValue) -> Result<(usize, u64), String> {
    let key = (0..KEYS).find(|key| pair.key == key_bytes(*key));
    let number = pair.value.first_chunk().map(|it| u64::from_be_bytes(*it));
    let number = number.filter(|number| pair.value == value_bytes(*number));
    key.zip(number)
        .ok_or_else(|| format!("no client has written {pair:?}"))
}

/// The request for an operation. A swap reads the key if it fails.
fn transaction(key: usize, operation: Operation) -> pb::TxnRequest {
    let key = || key_bytes(key).into();
    let only = |request| {
        vec![pb::RequestOp {
            request: Some(request),
        }]
    };
    let get = only(request_op::Request::Range(pb::RangeRequest {
        key: key(),
        ..Default::default()
    }));
    let put = |number| {
        only(request_op::Request::Put(pb::PutRequest {
            key: key(),
            value: value_bytes(number).into(),
            ..Default::default()
        }))
    };
    let (compare, success, failure) = match operation {
        Operation::Get => (Vec::new(), get, Vec::new()),
        Operation::Put(number) => (Vec::new(), put(number), Vec::new()),
        Operation::CompareAndSwap { expected, new } => {
            let (target, operand) = match expected {
                Some(old) => (
                    compare::Target::Value,
                    compare::Operand::Value(value_bytes(old).into()),
                ),
                None => (compare::Target::Version, compare::Operand::Version(0)),
            };
            let compare = pb::Compare {
                key: key(),
                target: target.into(),
                operand: Some(operand),
                ..Default::default()
            };
            (vec![compare], put(new), get)
        }
    };
    pb::TxnRequest {
        compare,
        success,
        failure,
    }
}

impl Etcd {
    fn require<T>(&self, node: Node, result: Result<T, String>) -> T {
        result.unwrap_or_else(|finding| {
            let finding = format!("at {}, {finding}", self.world.name(node));
            self.world.fail(Check::History, &finding)
        })
    }

    fn interpret(&self, node: Node, operation: Operation, response: &pb::TxnResponse) -> Answer {
        let first = response
            .responses
            .first()
            .and_then(|it| it.response.as_ref());
        let found = match first {
            Some(response_op::Response::Range(range)) => range.kvs.first(),
            _ => None,
        };
        let found = found.map(|pair| {
            let change = self.require(node, decode(pair));
            self.require(node, self.record.lock().change(pair.mod_revision, change));
            change.1
        });
        match operation {
            Operation::Get => Answer::Got(found),
            Operation::Put(_) => Answer::Written,
            Operation::CompareAndSwap { .. } if response.succeeded => Answer::Swapped,
            Operation::CompareAndSwap { .. } => Answer::Mismatched(found),
        }
    }

    fn execute(
        &self,
        client: usize,
        node: Node,
        key: usize,
        operation: Operation,
    ) -> Result<(), String> {
        self.execute_at_once(client, node, &[(key, operation)])
    }

    /// Performs operations, each with its key, at the same time.
    fn execute_at_once(
        &self,
        client: usize,
        node: Node,
        operations: &[(usize, Operation)],
    ) -> Result<(), String> {
        let (floor, called) = (self.record.lock().revision, self.world.now());
        let requests = operations.iter().map(|(key, it)| transaction(*key, *it));
        let result = self.client.transact_at_once(node, requests.collect());
        for (at, &(key, operation)) in operations.iter().enumerate() {
            let mut recorded = Recorded {
                // A session has one operation at a time.
                client: client + at * SESSIONS_APART,
                key,
                operation,
                called,
                returned: None,
            };
            if let Ok(responses) = &result {
                let answer = self.interpret(node, operation, &responses[at]);
                recorded.returned = Some((self.world.now(), answer));
                let revision = responses[at].header.map_or(0, |header| header.revision);
                self.require(
                    node,
                    self.record
                        .lock()
                        .answer(&recorded, answer, revision, floor),
                );
            }
            if !matches!(result, Err(Error::NotSent(_))) {
                self.record.lock().operations.push(recorded);
            }
        }
        Ok(result.map(drop)?)
    }

    fn new_number(&self) -> u64 {
        let mut record = self.record.lock();
        record.next_number += 1;
        record.next_number
    }

    pub(super) fn put(&self, client: usize, node: Node, key: usize) -> Result<(), String> {
        self.execute(client, node, key, Operation::Put(self.new_number()))
    }

    /// Performs a drawn operation, and returns its name and result.
    pub(super) fn use_key(
        &self,
        client: usize,
        node: Node,
        rng: &mut Rng,
    ) -> (&'static str, Result<(), String>) {
        let key = rng.usize(0..KEYS);
        match rng.u32(0..3) {
            _ if rng.u32(0..BURST_INTERVAL) == 0 => {
                let put = |caller| (caller % KEYS, Operation::Put(self.new_number()));
                let puts = Vec::from_iter((0..BURST_CALLERS).map(put));
                ("burst", self.execute_at_once(client, node, &puts))
            }
            0 => ("get", self.execute(client, node, key, Operation::Get)),
            1 => ("put", self.put(client, node, key)),
            _ => {
                let (new, expected) = (self.new_number(), self.record.lock().latest[key]);
                let swap = Operation::CompareAndSwap { expected, new };
                ("swap", self.execute(client, node, key, swap))
            }
        }
    }

    /// Watches all keys from `*next` on, for `time` or until the revision `last`. Requires every revision once, in order.
    fn watch(&self, node: Node, next: &mut i64, last: i64, time: Duration) -> Result<(), String> {
        let create = pb::WatchCreateRequest {
            key: b"k".to_vec().into(),
            range_end: b"l".to_vec().into(),
            start_revision: *next,
            ..Default::default()
        };
        let receive = |response: pb::WatchResponse| {
            if response.compact_revision > *next {
                let finding = format!(
                    "a watch from {next} is cancelled by a compaction that nobody has asked for: {response:?}"
                );
                self.require(node, Err::<(), _>(finding));
            }
            for pair in response.events.iter().filter_map(|event| event.kv.as_ref()) {
                let result = match pair.mod_revision {
                    revision if revision == *next => {
                        decode(pair).and_then(|it| self.record.lock().change(revision, it))
                    }
                    revision => Err(format!(
                        "a watch gets revision {revision} in place of {next}"
                    )),
                };
                self.require(node, result);
                *next += 1;
            }
            !response.canceled && *next <= last
        };
        Ok(self.client.watch(node, create, time, receive)?)
    }

    /// Resumes the watcher where it has stopped, as a client does that changes to another member.
    pub(super) fn resume_watch(&self, node: Node, time: Duration) -> Result<(), String> {
        let mut next = self.record.lock().watched;
        let result = self.watch(node, &mut next, i64::MAX, time);
        self.record.lock().watched = next;
        result
    }

    /// Requires that a member has all keys and all revisions since the last compaction.
    pub(super) fn check_member(&self, client: usize, node: Node) {
        for key in 0..KEYS {
            let get = || self.execute(client, node, key, Operation::Get);
            self.world.wait_for("a ready member serves", get);
        }
        let (mut next, last) = {
            let record = self.record.lock();
            (record.compacted, record.revision)
        };
        self.world.wait_for("a watch gets all revisions", || {
            if next <= last {
                self.watch(node, &mut next, last, Duration::from_secs(2))?;
            }
            let name = self.world.name(node);
            (next > last)
                .then_some(())
                .ok_or(format!("{name} has not sent revision {next} of {last}"))
        });
    }

    /// Requires that a restored cluster has all writes up to the revision `saved`, and starts a history with its present values.
    /// The manual allows later writes to be lost. The restored cluster begins at the revision `bumped`.
    pub(super) fn begin_new_history(&self, node: Node, saved: i64, bumped: i64) {
        let mut changes = std::mem::take(&mut self.record.lock().changes);
        changes.retain(|revision, _| *revision <= saved);
        let next_number = self.new_number();
        *self.record.lock() = Record {
            changes,
            revision: bumped,
            next_number,
            watched: bumped + 1,
            compacted: bumped + 1,
            ..Record::new()
        };
        for key in 0..KEYS {
            let get = || self.execute(OPERATOR, node, key, Operation::Get);
            self.world.wait_for("a restored member serves", get);
        }
        let mut record = self.record.lock();
        // The reads have added their revisions, so each of them must have found the last change of its key.
        let expected = BTreeMap::from_iter(record.changes.values().copied());
        let found = record.latest.iter().enumerate();
        let found = BTreeMap::from_iter(found.filter_map(|(key, number)| Some((key, (*number)?))));
        if found != expected {
            let finding = format!(
                "revision {saved} had the keys and numbers {expected:?}, but {found:?} were restored"
            );
            self.world.fail(Check::Durability, &finding);
        }
        let now = self.world.now();
        let put = |(key, number)| Recorded {
            client: OPERATOR,
            key,
            operation: Operation::Put(number),
            called: Duration::ZERO,
            returned: Some((now, Answer::Written)),
        };
        record.operations = found.into_iter().map(put).collect();
    }

    pub(super) fn check_history(&self) {
        if let Err(verdict) = linearizability::check(&self.record.lock().operations) {
            self.world.fail(
                Check::History,
                &format!("the history is not linearizable\n{verdict:?}"),
            );
        }
    }
}
