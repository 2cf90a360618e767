//! The state of the embedded store: a fold of its records.
//!
//! ```text
//! recent changes ─► changes under way to the files ─► files
//! ```
//!
//! A key is looked up from left to right. A prepared transaction stores the resulting value of each key. The key is
//! locked until the transaction ends, so the value need not be computed again.

use crate::{Action, Operation, TransactionId, Work, fence, proto};
use bytes::Bytes;
use fjall::Keyspace;
use quorate_commit::{Decision, TxnId};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::ops::RangeBounds;

/// How many of the last outcomes are known by the callers' names.
const OUTCOMES_MAX: usize = 16 << 10;

/// A transaction that is prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prepared {
    pub(crate) id: TransactionId,
    /// The locked keys, each with the transaction's effect on it.
    pub(crate) locks: BTreeMap<Bytes, Fate>,
}

impl Prepared {
    fn written(&self) -> impl Iterator<Item = &Bytes> {
        let written = self.locks.iter().filter(|(_, fate)| **fate != Fate::Kept);
        written.map(|(key, _)| key)
    }
}

/// A transaction's effect on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The key was only read.
    Kept,
    /// This value, or none.
    Written(Option<Bytes>),
}

/// One durable change of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    Prepared(TxnId, Prepared),
    Decided(TxnId, Decision),
}

pub(crate) type Changes = BTreeMap<Bytes, Option<Bytes>>;

/// The store's state.
pub(crate) struct State {
    pub(crate) files: Keyspace,
    /// Committed, and not in the files.
    pub(crate) recent: Changes,
    pub(crate) recent_bytes: usize,
    /// Committed, and being written to the files.
    pub(crate) leaving: Changes,
    pub(crate) prepared: BTreeMap<TxnId, Prepared>,
    /// The number of prepared transactions for each caller's id. A retry has the id of the first attempt.
    open: HashMap<TransactionId, usize>,
    locks: BTreeMap<Bytes, Lock>,
    outcomes: Outcomes,
    /// The number of calls of [`State::resolve`].
    #[cfg(test)]
    pub(crate) attempts: std::cell::Cell<usize>,
}

struct Lock {
    txn: TxnId,
    is_written: bool,
}

impl Lock {
    fn writer(&self) -> Option<TxnId> {
        self.is_written.then_some(self.txn)
    }
}

/// The last outcomes, by the callers' names.
#[derive(Default)]
struct Outcomes {
    by_id: HashMap<TransactionId, Decision>,
    order: VecDeque<TransactionId>,
}

impl Outcomes {
    fn note(&mut self, id: TransactionId, decision: Decision) {
        let known = self.by_id.get(&id).copied();
        if known == Some(Decision::Commit) {
            return; // a request that was tried again after it had been aborted
        }
        self.by_id.insert(id, decision);
        if known.is_some() {
            return;
        }
        self.order.push_back(id);
        if self.order.len() > OUTCOMES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_id.remove(&oldest);
        }
    }
}

impl State {
    /// A state with what the files hold.
    pub(crate) fn new(files: Keyspace) -> Self {
        State {
            files,
            recent: Changes::new(),
            recent_bytes: 0,
            leaving: Changes::new(),
            prepared: BTreeMap::new(),
            open: HashMap::new(),
            locks: BTreeMap::new(),
            outcomes: Outcomes::default(),
            #[cfg(test)]
            attempts: Default::default(),
        }
    }

    /// The value of `key` that was committed last.
    pub(crate) fn get(&self, key: &Bytes) -> Result<Option<Bytes>, fjall::Error> {
        match self.recent.get(key).or_else(|| self.leaving.get(key)) {
            Some(value) => Ok(value.clone()),
            None => Ok(self
                .files
                .get(key)?
                .map(|value| Bytes::copy_from_slice(&value))),
        }
    }

    /// The transaction that has locked `key`.
    pub(crate) fn locked_by(&self, key: &Bytes) -> Option<TransactionId> {
        self.caller_id(self.locks.get(key)?.txn)
    }

    /// The caller's id of a prepared transaction.
    pub(crate) fn caller_id(&self, txn: TxnId) -> Option<TransactionId> {
        self.prepared.get(&txn).map(|prepared| prepared.id)
    }

    /// The prepared transaction that writes `key`.
    pub(crate) fn writer_of(&self, key: &Bytes) -> Option<TxnId> {
        self.locks.get(key)?.writer()
    }

    /// The prepared transactions that write a key of `range`, in order.
    pub(crate) fn writers_of(&self, range: impl RangeBounds<Bytes>) -> Vec<TxnId> {
        let locks = self.locks.range(range);
        let writers: BTreeSet<_> = locks.filter_map(|(_, lock)| lock.writer()).collect();
        Vec::from_iter(writers)
    }

    /// The keys that those of `writers` write that are still prepared, each with the caller's id of its writer.
    pub(crate) fn written_by(&self, writers: &[TxnId]) -> Vec<(Bytes, TransactionId)> {
        let prepared = writers.iter().filter_map(|txn| self.prepared.get(txn));
        let keys = prepared.flat_map(|one| one.written().map(|key| (key.clone(), one.id)));
        keys.collect()
    }

    /// The status of a transaction, by its caller's id: unknown, open, or its outcome.
    pub(crate) fn transaction_status(&self, id: TransactionId) -> Option<Option<Decision>> {
        if self.open.contains_key(&id) {
            return Some(None);
        }
        self.outcomes.by_id.get(&id).map(|decision| Some(*decision))
    }

    /// Computes the effects of `work` without applying them.
    pub(crate) fn resolve(&self, work: &Work) -> Result<Prepared, Refused> {
        #[cfg(test)]
        self.attempts.set(self.attempts.get() + 1);
        let mut locks = BTreeMap::<Bytes, Fate>::new();
        for Operation { key, action } in &work.operations {
            if let Some(other) = self.locked_by(key) {
                let key = key.clone();
                return Err(Refused::Locked { key, other });
            }
            let now = match locks.get(key) {
                Some(Fate::Written(value)) => value.clone(),
                Some(Fate::Kept) | None => self.get(key).map_err(Refused::Files)?,
            };
            match after(key, now, action)? {
                Some(written) => {
                    locks.insert(key.clone(), Fate::Written(written));
                }
                None => {
                    locks.entry(key.clone()).or_insert(Fate::Kept);
                }
            }
        }
        Ok(Prepared { id: work.id, locks })
    }

    /// Takes over one change.
    pub(crate) fn fold(&mut self, record: Record) {
        match record {
            Record::Prepared(txn, prepared) => {
                for (key, fate) in &prepared.locks {
                    let is_written = *fate != Fate::Kept;
                    self.locks.insert(key.clone(), Lock { txn, is_written });
                }
                *self.open.entry(prepared.id).or_default() += 1;
                if let Some(replaced) = self.prepared.insert(txn, prepared) {
                    self.close(replaced.id);
                }
            }
            Record::Decided(txn, decision) => {
                let Some(prepared) = self.prepared.remove(&txn) else {
                    return;
                };
                self.close(prepared.id);
                self.outcomes.note(prepared.id, decision);
                for (key, fate) in prepared.locks {
                    self.locks.remove(&key);
                    if let (Decision::Commit, Fate::Written(value)) = (decision, fate) {
                        self.recent_bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                        self.recent.insert(key, value);
                    }
                }
            }
        }
    }

    /// Counts one prepared transaction less for `id`.
    fn close(&mut self, id: TransactionId) {
        if let Entry::Occupied(mut count) = self.open.entry(id) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// The effect of `action` on a key that holds `now`: no change, or the new value or its absence.
fn after(
    key: &Bytes,
    now: Option<Bytes>,
    action: &Action,
) -> Result<Option<Option<Bytes>>, Refused> {
    match action {
        Action::Put(value) => Ok(Some(Some(value.clone()))),
        Action::Delete => Ok(Some(None)),
        Action::Add(amount) => {
            let number = match &now {
                None => 0,
                Some(text) => number(text).ok_or_else(|| Refused::NotANumber(key.clone()))?,
            };
            match number.checked_add(*amount) {
                Some(sum) if sum >= 0 => Ok(Some(Some(sum.to_string().into()))),
                Some(_) if number < 0 && key.starts_with(fence::PREFIX) => Err(Refused::Outdated {
                    lock: key.slice(fence::PREFIX.len()..),
                    token: *amount,
                    highest: number.unsigned_abs(),
                }),
                Some(_) => Err(Refused::BelowZero {
                    key: key.clone(),
                    number,
                    amount: *amount,
                }),
                None => Err(Refused::TooLarge(key.clone())),
            }
        }
        Action::Expect(expected) if now.as_ref() == Some(expected) => Ok(None),
        Action::Absent if now.is_none() => Ok(None),
        Action::Expect(_) | Action::Absent => Err(Refused::Otherwise {
            key: key.clone(),
            now,
        }),
    }
}

fn number(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Why the store votes no.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    #[error("{} is locked by transaction {other}", text(key))]
    Locked { key: Bytes, other: TransactionId },
    #[error("{} is {number}, and {amount} would take it below zero", text(key))]
    BelowZero {
        key: Bytes,
        number: i64,
        amount: i64,
    },
    #[error(
        "token {token} of lock {} is outdated: the highest is {highest}",
        text(lock)
    )]
    Outdated {
        lock: Bytes,
        token: i64,
        highest: u64,
    },
    #[error("{} would overflow a 64-bit integer", text(.0))]
    TooLarge(Bytes),
    #[error("{} is not a number", text(.0))]
    NotANumber(Bytes),
    #[error("{} {}", text(key), held(now))]
    Otherwise { key: Bytes, now: Option<Bytes> },
    #[error("{}", super::damage::describe(.0))]
    Files(fjall::Error),
}

fn text(key: &Bytes) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn held(now: &Option<Bytes>) -> String {
    match now {
        None => "does not exist".to_owned(),
        Some(value) => format!("is {}", text(value)),
    }
}

impl From<&Record> for proto::Record {
    fn from(record: &Record) -> Self {
        use proto::record::Kind;
        let (txn, kind) = match record {
            Record::Prepared(txn, prepared) => (txn, Kind::Prepared(prepared.into())),
            Record::Decided(txn, Decision::Commit) => (txn, Kind::Committed(proto::Nothing {})),
            Record::Decided(txn, Decision::Abort) => (txn, Kind::Aborted(proto::Nothing {})),
        };
        proto::Record {
            txn: Some((*txn).into()),
            kind: Some(kind),
        }
    }
}

impl From<&Prepared> for proto::Prepared {
    fn from(prepared: &Prepared) -> Self {
        let locks = prepared.locks.iter().map(|(key, fate)| proto::Lock {
            key: key.clone(),
            write: match fate {
                Fate::Kept => None,
                Fate::Written(value) => Some(proto::Write {
                    value: value.clone(),
                }),
            },
        });
        proto::Prepared {
            id: Some(prepared.id.into()),
            locks: locks.collect(),
        }
    }
}

impl Record {
    /// The record, unless a part is missing.
    pub(crate) fn from_proto(record: proto::Record) -> Option<Self> {
        use proto::record::Kind;
        let txn = record.txn?.into();
        Some(match record.kind? {
            Kind::Committed(_) => Record::Decided(txn, Decision::Commit),
            Kind::Aborted(_) => Record::Decided(txn, Decision::Abort),
            Kind::Prepared(prepared) => {
                let locks = prepared.locks.into_iter().map(|lock| {
                    let fate = match lock.write {
                        None => Fate::Kept,
                        Some(write) => Fate::Written(write.value),
                    };
                    (lock.key, fate)
                });
                let prepared = Prepared {
                    id: prepared.id?.into(),
                    locks: locks.collect(),
                };
                Record::Prepared(txn, prepared)
            }
        })
    }
}

#[cfg(test)]
mod tests;
