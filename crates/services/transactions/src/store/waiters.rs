//! The transactions that wait for locks. Each waits for one key, the first that it has found locked.

use crate::Work;
use crate::participant::Voter;
use bytes::Bytes;
use quorate_commit::TxnId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// A transaction that waits for locks.
pub(super) struct Parked {
    pub(super) txn: TxnId,
    pub(super) work: Work,
    pub(super) vote: Voter,
    pub(super) until: Instant,
}

impl Parked {
    fn turn(&self) -> Turn {
        let (until, txn) = (self.until, self.txn);
        Turn { until, txn }
    }
}

/// A waiter's place. All waiters have the same timeout, so the order of their deadlines is that of their arrival.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    pub(super) until: Instant,
    pub(super) txn: TxnId,
}

#[derive(Default)]
pub(super) struct Waiters {
    /// Each waiter with its key.
    by_txn: BTreeMap<TxnId, (Bytes, Parked)>,
    turns: BTreeSet<Turn>,
    by_key: BTreeMap<Bytes, BTreeSet<Turn>>,
}

impl Waiters {
    pub(super) fn len(&self) -> usize {
        self.by_txn.len()
    }

    /// The oldest waiter.
    pub(super) fn first(&self) -> Option<Turn> {
        self.turns.first().copied()
    }

    /// The oldest waiter for `key`, with that key.
    pub(super) fn first_for(&self, key: &Bytes) -> Option<(Turn, Bytes)> {
        Some((*self.by_key.get(key)?.first()?, key.clone()))
    }

    pub(super) fn insert(&mut self, key: Bytes, parked: Parked) {
        self.remove(parked.txn);
        let turn = parked.turn();
        self.turns.insert(turn);
        self.by_key.entry(key.clone()).or_default().insert(turn);
        self.by_txn.insert(parked.txn, (key, parked));
    }

    pub(super) fn remove(&mut self, txn: TxnId) -> Option<Parked> {
        let (key, parked) = self.by_txn.remove(&txn)?;
        self.turns.remove(&parked.turn());
        if let Some(turns) = self.by_key.get_mut(&key) {
            turns.remove(&parked.turn());
            if turns.is_empty() {
                self.by_key.remove(&key);
            }
        }
        Some(parked)
    }
}
