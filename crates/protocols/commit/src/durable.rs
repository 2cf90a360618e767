//! The records and the durable state.

use crate::{Decision, Mode, RequestId, TxnId};
use quorate_machine::{Machine, NodeId};
use quorate_paxos as paxos;
use std::collections::BTreeMap;

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The coordinator began a new epoch.
    Epoch(u64),
    /// The coordinator decided to commit. In blocking mode, the transaction is committed once this record is durable.
    /// In non-blocking mode, the record precedes the proposal to commit.
    Committed {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// The caller's request id.
        request: RequestId,
        /// The participants, which must all acknowledge.
        participants: Vec<NodeId>,
    },
    /// The coordinator received the acknowledgements of all participants.
    Ended {
        txn: TxnId,
        /// The ended transaction that the coordinator forgets to stay within `Config::remembered`, if any. It may be
        /// `txn` itself.
        forgets: Option<TxnId>,
    },
    /// The coordinator proposed to commit this transaction, and then learned that Paxos decided to abort it.
    Abandoned(TxnId),
    /// The participant voted yes.
    Voted {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// All participants.
        participants: Vec<NodeId>,
    },
    /// The participant will vote no on new prepare requests for this transaction, and for earlier ones of the same
    /// coordinator. The record raises the participant's mark (`Durable::latest`) to this transaction.
    Refused(TxnId),
    /// The participant learned the decision.
    Decided { txn: TxnId, decision: Decision },
    /// The participant dropped the transaction, because its resource has aborted it or all participants have committed
    /// it.
    Forgotten(TxnId),
    /// A record of an embedded Paxos machine.
    Consensus(paxos::Record<TxnId, Decision>),
}

/// The durable state, which survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The latest epoch of this coordinator, or 0 if it has not started an epoch yet.
    pub epoch: u64,
    /// The transactions that have a `Committed` record, and that not all participants have acknowledged.
    pub committed: BTreeMap<TxnId, Committed>,
    /// The committed transactions that all participants have acknowledged. They are kept to answer callers that ask for
    /// the outcome or repeat their request.
    pub ended: BTreeMap<TxnId, RequestId>,
    /// The latest committed transaction that the coordinator has forgotten. All later commits are still in `committed` or
    /// `ended`.
    pub forgotten: Option<TxnId>,
    /// The transactions that this node has voted yes on and not yet forgotten.
    pub votes: BTreeMap<TxnId, Joined>,
    /// The participant's mark for each coordinator: the latest transaction that this node has voted yes on or durably
    /// refused. A mark never decreases.
    pub latest: BTreeMap<NodeId, TxnId>,
    /// This member's consensus state for the transactions of each coordinator.
    pub consensus: BTreeMap<NodeId, paxos::Durable<TxnId, Decision>>,
}

/// The coordinator's record of a transaction that it has committed, or has proposed to commit in non-blocking mode.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// The caller's request id.
    pub request: RequestId,
    /// The participants, which must all acknowledge.
    pub participants: Vec<NodeId>,
}

/// A participant's record of a transaction on which it has voted yes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Joined {
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// All participants.
    pub participants: Vec<NodeId>,
    /// The decision, if it is known.
    pub decision: Option<Decision>,
}

impl Durable {
    pub(crate) fn fold(&mut self, record: &Record) {
        match record {
            Record::Epoch(epoch) => self.epoch = *epoch,
            Record::Committed {
                txn,
                mode,
                request,
                participants,
            } => {
                let committed = Committed {
                    mode: *mode,
                    request: *request,
                    participants: participants.clone(),
                };
                self.committed.insert(*txn, committed);
            }
            Record::Ended { txn, forgets } => {
                if let Some(committed) = self.committed.remove(txn) {
                    self.ended.insert(*txn, committed.request);
                }
                if let Some(forgotten) = forgets {
                    self.ended.remove(forgotten);
                    self.forgotten = self.forgotten.max(Some(*forgotten));
                }
            }
            Record::Abandoned(txn) => {
                self.committed.remove(txn);
            }
            Record::Voted {
                txn,
                mode,
                participants,
            } => {
                let joined = Joined {
                    mode: *mode,
                    participants: participants.clone(),
                    decision: None,
                };
                self.votes.insert(*txn, joined);
                raise_mark(&mut self.latest, *txn);
            }
            Record::Refused(txn) => raise_mark(&mut self.latest, *txn),
            Record::Decided { txn, decision } => {
                if let Some(joined) = self.votes.get_mut(txn) {
                    joined.decision = Some(*decision);
                }
            }
            Record::Forgotten(txn) => {
                self.votes.remove(txn);
            }
            Record::Consensus(record) => {
                let coordinator = record.key().coordinator;
                let durable = self.consensus.entry(coordinator).or_default();
                Consensus::apply(durable, record);
            }
        }
    }

    /// Returns whether the coordinator has logged a commit of `txn`, or may have done so and forgotten it.
    pub(crate) fn has_committed(&self, txn: TxnId) -> bool {
        self.committed.contains_key(&txn)
            || self.ended.contains_key(&txn)
            || Some(txn) <= self.forgotten
    }

    /// Returns whether the participant has voted yes on, or durably refused, `txn` or a later transaction of the same
    /// coordinator. If so, the participant refuses a new prepare request for `txn`.
    pub(crate) fn is_settled(&self, txn: TxnId) -> bool {
        self.latest.get(&txn.coordinator) >= Some(&txn)
    }

    /// Returns whether the participant has logged `decision` for `txn`, or may have logged and then forgotten it. The
    /// participant may have forgotten any transaction that is missing from `votes` and is not after its mark in `latest`.
    pub(crate) fn has_decided(&self, txn: TxnId, decision: Decision) -> bool {
        match self.votes.get(&txn) {
            Some(joined) => joined.decision == Some(decision),
            None => self.is_settled(txn),
        }
    }
}

/// The Paxos machine that decides the non-blocking transactions of one coordinator.
pub(crate) type Consensus = paxos::Paxos<TxnId, Decision>;

/// Raises the entry in `latest` for the coordinator of `txn` to at least `txn`.
pub(crate) fn raise_mark(latest: &mut BTreeMap<NodeId, TxnId>, txn: TxnId) {
    let last = latest.entry(txn.coordinator).or_insert(txn);
    *last = txn.max(*last);
}
