//! The messages, commands and outputs between nodes, callers and resources.

use crate::{Decision, Mode, Outcome, Rejection, RequestId, TxnId, Vote};
use quorate_machine::{NodeId, Value};
use quorate_paxos as paxos;

/// A message between peers. `W` is a participant's share of the work.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message<W> {
    /// The coordinator asks for a vote, once: a transaction whose prepare request is lost is aborted.
    Prepare {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// All participants, ascending.
        participants: Vec<NodeId>,
        /// The receiver's share of the work.
        work: W,
    },
    /// A participant's vote. A participant repeats an unanswered yes vote to ask the coordinator for its decision.
    Voted { txn: TxnId, vote: Vote },
    /// The coordinator's decision.
    Decided { txn: TxnId, decision: Decision },
    /// A participant has committed, and its resource too.
    Acknowledged { txn: TxnId },
    /// Every participant has committed: nobody will ask any more.
    Forget { txn: TxnId },
    /// A participant that is uncertain asks another one. A member that has [inherited](crate::external) a transaction asks all
    /// members, and the coordinator answers with `Decided`.
    Inquire { txn: TxnId },
    /// The answer to an inquiry, from a participant that knows the decision or forces an abort by refusing to vote yes.
    Answered { txn: TxnId, decision: Decision },
    /// No earlier transaction of the coordinator is open: a participant that is uncertain of one may treat it as
    /// aborted.
    Release {
        /// The earliest that may be open.
        below: TxnId,
    },
    /// A message of the consensus that decides non-blocking transactions.
    Consensus(paxos::Message<TxnId, Decision>),
}

impl<W> Message<W> {
    /// The transaction that it is about.
    pub fn txn(&self) -> TxnId {
        match self {
            Message::Release { below } => *below,
            Message::Consensus(message) => *message.key(),
            Message::Prepare { txn, .. }
            | Message::Voted { txn, .. }
            | Message::Decided { txn, .. }
            | Message::Acknowledged { txn }
            | Message::Forget { txn }
            | Message::Inquire { txn }
            | Message::Answered { txn, .. } => *txn,
        }
    }
}

/// A request from a caller, or a reply from this node's resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<W> {
    /// A caller begins a transaction.
    ///
    /// A request that is repeated while its transaction is open, or committed and not yet forgotten, is the same
    /// transaction. An aborted one is tried anew.
    Begin {
        /// The caller's request id.
        request: RequestId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// Each participant's share of the work, in any order.
        work: Vec<(NodeId, W)>,
    },
    /// A caller asks for the outcome of a transaction; answered at once.
    Ask {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
    },
    /// The resource has prepared its share, durably, or refuses it. After a restart a resource repeats this for every
    /// prepared transaction whose decision it does not know.
    Prepared {
        txn: TxnId,
        /// The resource's vote.
        vote: Vote,
    },
    /// The resource has carried out the commit or abort, durably.
    Done { txn: TxnId },
}

/// An output to a caller or to this node's resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<W> {
    /// To the caller: its transaction has this identity, by which it can ask.
    Begun {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
    },
    /// To the caller: the transaction was not begun, and has no effect.
    Rejected {
        /// The caller's request id.
        request: RequestId,
        rejection: Rejection,
    },
    /// To the caller: the outcome of its transaction.
    Finished {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
        outcome: Outcome,
    },
    /// To the resource: prepare this, and answer with [`Command::Prepared`].
    Prepare {
        txn: TxnId,
        /// The share of this node.
        work: W,
    },
    /// To the resource: commit, and answer with [`Command::Done`]. Repeated until then; after a restart too.
    Commit { txn: TxnId },
    /// To the resource: undo, if there is anything, and answer with [`Command::Done`]. After a yes vote it is repeated
    /// like [`Output::Commit`]; otherwise whenever the resource reports the transaction as prepared. For an unknown
    /// transaction there is nothing to undo.
    Abort { txn: TxnId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// The coordinator has waited long enough: for the votes of a transaction, or for consensus on it.
    Votes(TxnId),
    /// A participant has waited long enough: for a decision, for its resource, or to be allowed to forget.
    Waiting(TxnId),
    /// A timer of the consensus on transactions of a coordinator.
    Consensus {
        /// The coordinator of the transactions.
        coordinator: NodeId,
        timer: paxos::Timer,
    },
}

/// A share of work: opaque to the protocol.
pub trait Work: Value {}
impl<T: Value> Work for T {}
