//! Building blocks for [`Machine::repair`](quorate_machine::Machine::repair).
//!
//! [`Snapshots`] collects snapshot parts from all members. In Raft and ZAB a [`Position`](crate::Position) determines
//! the whole log up to it, so their entries are collected too: a [`Trail`] follows the records of one member, and adds
//! them to the [`Pool`] that all members share. [`Missing`] names the entries that have no copy.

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
