//! The messages, commands and outputs between nodes, callers and resources.

use crate::{Decision, Mode, Outcome, Rejection, RequestId, TxnId, Vote};
use quorate_machine::{NodeId, Value};
use quorate_paxos as paxos;

/// A message between peers. `W` is a participant's share of the work.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message<W> {
    /// The coordinator requests a vote. It never resends the request, so the transaction aborts if the request is lost.
    Prepare {
        txn: TxnId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// All participants, in ascending order.
        participants: Vec<NodeId>,
        /// The receiver's share of the work.
        work: W,
    },
    /// A participant's vote. A participant repeats an unanswered yes vote to ask the coordinator for its decision.
    Voted { txn: TxnId, vote: Vote },
    /// The coordinator's decision.
    ///
    /// Property: *a coordinator sends its decision to the participants*.
    Decided { txn: TxnId, decision: Decision },
    /// A participant confirms that it and its resource have committed.
    Acknowledged { txn: TxnId },
    /// The coordinator reports that all participants have committed, so the receiver can drop the transaction.
    ///
    /// Properties: *a commit ends exactly when all remaining participants have acknowledged*; *every transaction ends,
    /// and the members become idle*.
    Forget { txn: TxnId },
    /// An uncertain participant asks another participant for the decision.
    ///
    /// A member also sends this message to all members if its resource has prepared a transaction of which it has no
    /// record. The coordinator of that [inherited](crate::external) transaction answers with `Decided`.
    ///
    /// Property: *a participant asks for a missing decision, and answers inquiries*.
    Inquire { txn: TxnId },
    /// The answer to an inquiry, from another participant. The sender either knows the decision, or has not voted yes
    /// and therefore aborts. A node also sends this message to itself, to learn that an abort is durable.
    Answered { txn: TxnId, decision: Decision },
    /// Announces that the coordinator has no open transaction with an id less than `below`. The receiver drops the
    /// Paxos state of those transactions, and aborts any of them in which it is an uncertain participant.
    Release {
        /// The earliest transaction that may still be open.
        below: TxnId,
    },
    /// A message of the consensus that decides non-blocking transactions.
    Consensus(paxos::Message<TxnId, Decision>),
}

impl<W> Message<W> {
    /// The transaction that the message is about.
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
    /// A repeated request id refers to the existing transaction as long as the coordinator has it open or remembers its
    /// commit. If that transaction was aborted, the repeated request begins a new one.
    ///
    /// Properties: *a repeated Begin gets its transaction and its outcome*; *a remembered request commits at most
    /// once*; *a caller that repeats Begin receives an outcome*.
    Begin {
        /// The caller's request id.
        request: RequestId,
        /// The commit mode: blocking or non-blocking.
        mode: Mode,
        /// Each participant's share of the work, in any order.
        work: Vec<(NodeId, W)>,
    },
    /// A caller asks for the outcome of a transaction. If the transaction is not decided yet, the node does not wait
    /// for the decision, and answers `Outcome::Unknown`.
    ///
    /// Property: *a query gets the outcome that the coordinator knows*.
    Ask {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
    },
    /// The resource has durably prepared its share, or votes no. After a restart, a resource repeats this command for
    /// every prepared transaction whose decision it does not know.
    ///
    /// Properties: *a participant votes as its resource does, unless settled or full*; *every prepared resource
    /// receives a decision*.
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
    /// Gives the caller the id of its transaction, for use in [`Command::Ask`].
    ///
    /// Property: *transaction ids increase and are never reused*.
    Begun {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
    },
    /// Notifies the caller that the transaction was not begun, and has no effect.
    ///
    /// Property: *Begin is rejected exactly if invalid or busy, without effect*.
    Rejected {
        /// The caller's request id.
        request: RequestId,
        rejection: Rejection,
    },
    /// Reports the outcome of a transaction to the caller.
    ///
    /// Properties: *Finished has the right request, transaction and reason*; *AC1: participants that decide decide the
    /// same*.
    Finished {
        /// The caller's request id.
        request: RequestId,
        txn: TxnId,
        outcome: Outcome,
    },
    /// Asks the resource to prepare `work`, and to answer with [`Command::Prepared`]. A resource that has `txn` prepared
    /// already only repeats its yes vote.
    ///
    /// Properties: *each resource gets its own work*; *a committed transaction is not prepared again*.
    Prepare {
        txn: TxnId,
        /// This node's share of the work.
        work: W,
    },
    /// Instructs the resource to commit, and to answer with [`Command::Done`]. The output is repeated until that answer
    /// arrives, and again after a restart.
    ///
    /// Properties: *a resource gets the decision that its node learns, and no other*; *AC3: commit only if all have
    /// voted yes*.
    Commit { txn: TxnId },
    /// Instructs the resource to abort, and to answer with [`Command::Done`]. If the resource does not know the
    /// transaction, it has nothing to undo.
    ///
    /// A node that has voted yes repeats this output until `Done` arrives, and again after a restart. A node that has not
    /// voted yes repeats it whenever the resource reports the transaction as prepared.
    ///
    /// Properties: *a resource gets the decision that its node learns, and no other*; unless the resource
    /// [outlives its member](crate::external), *an abort reaches a resource only once it is durable*.
    Abort { txn: TxnId },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// The coordinator's timeout for the votes on a transaction, or for the decision of Paxos.
    Votes(TxnId),
    /// A participant's timeout while it waits for the decision, for its resource, or for `Forget`.
    Waiting(TxnId),
    /// A timer of the Paxos machine for one coordinator's transactions.
    Consensus {
        /// The coordinator of the transactions.
        coordinator: NodeId,
        timer: paxos::Timer,
    },
}

/// A participant's share of a transaction's work, which is opaque to the protocol.
pub trait Work: Value {}
impl<T: Value> Work for T {}
