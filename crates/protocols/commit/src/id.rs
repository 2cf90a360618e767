//! Identifiers of transactions and requests; votes, decisions and outcomes.

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A transaction's id, which is never reused within a cluster.
///
/// A coordinator numbers its transactions in memory, without writing a record for each. To avoid reusing an id after a
/// restart, each incarnation takes a new epoch with its first transaction. The epoch is durable before any message
/// contains it. The ids of one coordinator are ordered by the time at which their transactions began.
///
/// Property: *transaction ids increase and are never reused*.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TxnId {
    /// The coordinating node.
    pub coordinator: NodeId,
    /// The coordinator's epoch when the transaction began. A coordinator takes a higher epoch after each restart.
    pub epoch: u64,
    /// The number within the epoch, from 1.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.coordinator, self.epoch, self.number)
    }
}

/// Prints like `Display`, to keep the model checker's counterexamples short.
impl fmt::Debug for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses the text that `Display` writes, so that a resource can store an id as a string.
impl FromStr for TxnId {
    type Err = InvalidTxnId;

    fn from_str(text: &str) -> Result<Self, InvalidTxnId> {
        let parse = || {
            let (coordinator, rest) = text.strip_prefix('n')?.split_once('.')?;
            let (epoch, number) = rest.split_once('.')?;
            Some(TxnId {
                coordinator: NodeId(coordinator.parse().ok()?),
                epoch: epoch.parse().ok()?,
                number: number.parse().ok()?,
            })
        };
        parse().ok_or(InvalidTxnId)
    }
}

/// The error for a string that is not a [`TxnId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvalidTxnId;

impl fmt::Display for InvalidTxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not the id of a prepared transaction, such as n1.2.57")
    }
}

impl std::error::Error for InvalidTxnId {}

/// A request's id, chosen by the caller. A retry uses the same id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId(pub u64);

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

/// Prints like `Display`.
impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A participant's vote on its share of the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Vote {
    /// The participant promises that it can commit even after a crash, and may no longer abort unilaterally.
    Yes,
    /// The participant cannot commit: the transaction is aborted.
    No,
}

/// The decision on a transaction, the same at every participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Decision {
    /// The whole transaction takes effect.
    Commit,
    /// No part of the transaction takes effect.
    Abort,
}

/// Whether the coordinator decides a transaction alone, or the members decide it by consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mode {
    /// The coordinator's log holds the decision. A commit takes two rounds of messages and two syncs, but participants
    /// may have to wait for a crashed coordinator to restart. If members [can be removed](crate::Config::is_removable), the
    /// report of an abort needs a majority.
    Blocking,
    /// The members decide by consensus. While a majority is up, the decision does not depend on any particular node.
    NonBlocking,
}

/// The result of a transaction, as reported to a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The transaction is committed; a participant that is down commits it when it recovers.
    Committed,
    /// The transaction has no effect anywhere.
    Aborted(Reason),
    /// This node does not know the outcome. If the transaction may still be open, ask again later. Otherwise inspect
    /// the data in the resources to see whether the transaction took effect.
    Unknown,
}

/// Why a transaction was aborted.
///
/// Property: *Finished has the right request, transaction and reason*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Reason {
    /// The participant with this id voted no.
    Refused(NodeId),
    /// Not every participant voted in time.
    TimedOut,
    /// A participant timed out waiting for the coordinator, and consensus decided to abort.
    Overtaken,
    /// Presumed abort: the coordinator has no record of the transaction. Either the coordinator crashed before deciding,
    /// or it aborted the transaction and no longer knows why.
    Presumed,
}

/// The reason why a coordinator refused to begin a transaction.
///
/// Property: *Begin is rejected exactly if invalid or busy, without effect*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Rejection {
    /// This node has reached its limit of open transactions: try again later.
    Busy,
    /// The list of participants is empty or too long, or contains a duplicate or a node that is not a member.
    Invalid,
}
