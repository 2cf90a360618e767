//! The records and the durable state.

use crate::{Decision, Mode, RequestId, TxnId};
use quorate_machine::{Machine, NodeId};
use quorate_paxos as paxos;
use std::collections::BTreeMap;

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// As a coordinator: the epoch of this incarnation.
    Epoch(u64),
    /// As a coordinator: committed. This is the moment at which a transaction commits, unless consensus
    /// decides it; then it is about to be proposed.
    Committed {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// The caller's request id.
        request: RequestId,
        /// The participants, which must all acknowledge.
        participants: Vec<NodeId>,
    },
    /// As a coordinator: every participant has committed.
    Ended {
        txn: TxnId,
        /// The ended transaction that is forgotten to make room, possibly this one.
        forgets: Option<TxnId>,
    },
    /// As a coordinator: consensus has decided to abort it.
    Abandoned(TxnId),
    /// As a participant: voted yes.
    Voted {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// All participants.
        participants: Vec<NodeId>,
    },
    /// As a participant: no new yes vote on this transaction, or on earlier ones of its coordinator.
    Refused(TxnId),
    /// As a participant: the decision is known.
    Decided { txn: TxnId, decision: Decision },
    /// As a participant: done, and nobody will ask.
    Forgotten(TxnId),
    /// As a member: a record of the embedded consensus.
    Consensus(paxos::Record<TxnId, Decision>),
}

/// The durable state, which survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    /// The last epoch of this coordinator; 0 before the first.
    pub epoch: u64,
    /// Committed, and not acknowledged by every participant.
    pub committed: BTreeMap<TxnId, Committed>,
    /// Committed and acknowledged, and still known for callers.
    pub ended: BTreeMap<TxnId, RequestId>,
    /// The latest transaction that was committed and is not known any more. A later one that is unknown was never
    /// committed.
    pub forgotten: Option<TxnId>,
    /// The transactions that this node has voted yes on and not yet forgotten.
    pub votes: BTreeMap<TxnId, Joined>,
    /// Of each coordinator, the latest transaction that this node has voted yes on or refused for good. It
    /// never goes back.
    pub latest: BTreeMap<NodeId, TxnId>,
    /// This member's consensus state for the transactions of each coordinator.
    pub consensus: BTreeMap<NodeId, paxos::Durable<TxnId, Decision>>,
}

/// A transaction at its coordinator that is committed, or, if consensus decides it, may be.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed {
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// The caller's request id.
    pub request: RequestId,
    /// The participants, which must all acknowledge.
    pub participants: Vec<NodeId>,
}

/// A transaction at a participant that has voted yes.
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
                raise(&mut self.latest, *txn);
            }
            Record::Refused(txn) => raise(&mut self.latest, *txn),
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

    /// Whether the coordinator on this disk has committed a transaction, or may have and has forgotten it.
    pub(crate) fn has_committed(&self, txn: TxnId) -> bool {
        self.committed.contains_key(&txn)
            || self.ended.contains_key(&txn)
            || Some(txn) <= self.forgotten
    }

    /// Whether the participant on this disk will never vote yes on a transaction that it does not know.
    pub(crate) fn is_settled(&self, txn: TxnId) -> bool {
        self.latest.get(&txn.coordinator) >= Some(&txn)
    }

    /// Whether the participant on this disk has decided so, or had to and has forgotten it.
    pub(crate) fn has_decided(&self, txn: TxnId, decision: Decision) -> bool {
        match self.votes.get(&txn) {
            Some(joined) => joined.decision == Some(decision),
            None => self.is_settled(txn),
        }
    }
}

/// The consensus on the transactions of one coordinator.
pub(crate) type Consensus = paxos::Paxos<TxnId, Decision>;

/// Remembers that nothing up to `txn` of its coordinator is voted on any more.
pub(crate) fn raise(latest: &mut BTreeMap<NodeId, TxnId>, txn: TxnId) {
    let last = latest.entry(txn.coordinator).or_insert(txn);
    *last = txn.max(*last);
}
