//! Building blocks for [`Machine::repair`](quorate_machine::Machine::repair).
//!
//! [`Snapshots`] collects snapshot parts from all members. In Raft and ZAB a [`Position`](crate::Position) determines
//! the whole log up to it, so their entries are collected too: a [`Trail`] follows the records of one member, and adds
//! them to the [`Pool`] that all members share. [`Missing`] names the entries that have no copy.
//!
//! A member with unreadable records takes no part in its group until its log is rebuilt from the intact records of all
//! members, which may be damaged too. A repair completes only if it can show that no acknowledged entry and no vote is
//! lost. The approach follows "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan and others, FAST 2018).
//! The rules of each protocol are in its own `repair.rs`.
//!
//! A repair with all members relies on the conditions of a restore after a lost disk. In addition, a running member must
//! answer with a log that has its whole state.
//!
//! # Outlines
//!
//! | protocol | outline |
//! |---|---|
//! | Raft | term, vote, and the term and index of the last entry |
//! | ZAB | accepted epoch, promise, current epoch, and the last zxid |
//! | Multi-Paxos | promised ballot, highest slot with a vote, and the end of the chosen prefix |
//!
//! # Limits
//!
//! These cases end in a reported loss although every entry may have an intact copy, because no reader of the logs can
//! tell.
//!
//! | protocol | case |
//! |---|---|
//! | all | A majority has a gap at the end of its log, after the outline. |
//! | all | The damaged copies of the only snapshot have no intact part in common. |
//! | Raft, ZAB | One member has a gap at the end, and another has one after both its outline and its last vote, so that no term is known on a majority. |
//! | Raft, ZAB | Each member that had the first entry of a term has a gap at that entry, at the one before it, or between them. |
//! | Multi-Paxos | A majority has a gap anywhere after the outline. An acceptor votes in any order, so later votes do not bound the gap. |
//! | Multi-Paxos | A majority has a gap just before or within a later ballot, and no intact record shows that an older vote was chosen. |
//!
//! # What is checked
//!
//! The shared tests in `verification/scripts` try every combination of one damaged step on each of three members. The
//! model checker damages any step at any moment, and half of the simulated runs damage records. All of them call the
//! production code. `specs/raft/MCRaftDamaged.tla` has the rules for Raft, without snapshots and changes of members.

mod pool;
mod salvage;
mod snapshots;

pub use pool::{History, Pool, Trail};
pub use salvage::{Missing, salvage};
pub use snapshots::Snapshots;

use quorate_machine::{NodeId, majority};

/// Whether every majority of `voters` includes a member for which `is_witness` holds.
pub fn meets_every_majority(voters: &[NodeId], is_witness: impl Fn(NodeId) -> bool) -> bool {
    let others = voters.iter().filter(|voter| !is_witness(**voter));
    !voters.is_empty() && others.count() < majority(voters.len())
}

/// Encodes an optional node as one number of an [`Outline`](quorate_machine::Outline).
pub fn encode_node(node: Option<NodeId>) -> u64 {
    node.map_or(0, |node| u64::from(node.0) + 1)
}

/// The inverse of [`encode_node`].
pub fn decode_node(number: u64) -> Option<NodeId> {
    u32::try_from(number.checked_sub(1)?).ok().map(NodeId)
}
