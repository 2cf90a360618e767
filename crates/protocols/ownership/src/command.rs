//! The commands of the table and its responses.
//!
//! These types are encoded with postcard, so fields keep their order and new variants go to the end.

use crate::{COPIES_MAX, Health, Slot};
use quorate_ledger::{Ledger, LedgerId, Report};
use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A change of the table. Every command may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Creates the cluster with member 1, whose store has all earlier traces.
    Found {
        /// The number of slots, 1 to 256.
        slots: u16,
        /// The number of copies of each span.
        copies: u8,
    },
    /// Gives a new node an id that was never used. Answered with [`Response::Registered`].
    Register {
        /// A random number of the node, by which a repeated request is recognised.
        token: u64,
    },
    /// A member has started, so the ledgers that it held are closed. Answered with [`Response::Admitted`].
    Started(NodeId),
    /// The leader's failure detector has changed its opinion.
    Health(NodeId, Health),
    /// Replaces ledgers and homes by those of a plan.
    Arrange(Arrangement),
    /// The owner of a ledger reports. Ignored if the ledger is closed.
    Report(Report),
    /// A member has copied these parts of slots' histories into its store.
    Filled(NodeId, Vec<Gap>),
    /// Begins to move a member's slots and traces to the others.
    Leave(NodeId),
    /// Deletes a member from the table.
    Remove {
        /// The member.
        node: NodeId,
        /// Whether to do so even if no other member has some of its data.
        accept_loss: bool,
    },
    /// Changes the number of copies.
    Copies(u8),
    /// A member reports to the barrier of the archive.
    Archive(crate::ArchiveReport),
    /// Sets the zone of a member.
    Zone(NodeId, Option<String>),
}

/// The result of [`Table::plan`](crate::Table::plan).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Arrangement {
    /// The number of the next ledger when the plan was made. The plan is refused if another one was applied since.
    pub next: LedgerId,
    /// The slots that get a new home.
    pub homes: Vec<(Slot, NodeId)>,
    /// The ledgers to close.
    pub close: Vec<LedgerId>,
    /// The ledgers to open.
    pub open: Vec<Ledger>,
}

/// A part of a slot's history: the revisions that were sealed in a range of ledgers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Gap {
    /// The slot.
    pub slot: Slot,
    /// The first ledger.
    pub from: LedgerId,
    /// The ledger after the last one.
    pub before: LedgerId,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Response {
    /// The command has taken effect, now or earlier.
    Done,
    /// The id of the node.
    Registered(NodeId),
    /// The first ledger in which the member may take part.
    Admitted(LedgerId),
    /// The command had no effect.
    Refused(Refusal),
}

/// Why a command had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Refusal {
    /// The cluster has not been created yet.
    NotFounded,
    /// The command is based on a state that has changed since.
    Outdated,
    /// The command contradicts itself or the table.
    Invalid,
    /// There is no such member.
    NoMember(NodeId),
    /// The number of copies is not between 1 and [`COPIES_MAX`].
    Copies(u8),
    /// There would be fewer members than copies.
    TooFewMembers {
        /// The members that would be left.
        members: usize,
        /// The number of copies.
        copies: u8,
    },
    /// No other member has some of the member's data.
    OnlyCopy {
        /// The member.
        node: NodeId,
        /// The number of slots concerned.
        slots: usize,
    },
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Refusal::NotFounded => f.write_str("the first node has not created the cluster yet"),
            Refusal::Outdated => f.write_str("the table has changed meanwhile"),
            Refusal::Invalid => f.write_str("the command contradicts the table"),
            Refusal::NoMember(node) => write!(f, "there is no node {}", node.0),
            Refusal::Copies(copies) => write!(
                f,
                "the number of copies must be 1 to {COPIES_MAX}, not {copies}"
            ),
            Refusal::TooFewMembers { members, copies } => write!(
                f,
                "{copies} copies need {copies} nodes, and the cluster would have {members}"
            ),
            Refusal::OnlyCopy { node, slots } => write!(
                f,
                "node {} has the only copy of some traces, in {slots} slots",
                node.0
            ),
        }
    }
}

impl std::error::Error for Refusal {}
