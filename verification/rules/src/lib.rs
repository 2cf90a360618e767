//! The rules of the built-in protocols, which `quorate prove` proves safe for any number of nodes.
//!
//! The rules describe what is on the disks, so a crash is not a step. They omit everything that safety does not depend
//! on, such as timers, batches and flow control. `quorate-link` checks that the production machines follow them.
//!
//! No disk is lost. Only Raft's members change.
//!
//! # Changes of members
//!
//! In Raft's rules, a configuration is an entry of the log, with old and new voters that are equal unless it is joint.
//! The proof assumes only that two majorities of the same voters share a node, and derives safety from these guards:
//!
//! | action | guard |
//! |---|---|
//! | `win` | A majority of the old voters and a majority of the new voters have voted, by the candidate's latest configuration. |
//! | `commit` | A majority of the new voters has the entry. So has a majority of the old voters, unless the entry's configuration is committed already. |
//! | `reconfigure` | The previous configuration is committed, and its new voters are the old voters of the next one. |
//!
//! Any node may store entries and vote, and only the answers of voters count. So the safety properties also cover
//! learners and removed members. The link evaluates the assumption on the voters of each simulated run, and a test
//! evaluates it on all sets of up to five nodes.

#![warn(missing_docs)]

mod commit;
mod configurations;
mod multi_paxos;
mod paxos;
mod raft;
mod zab;

pub use commit::commit;
pub use multi_paxos::multi_paxos;
pub use paxos::paxos;
pub use raft::raft;
pub use zab::zab;

use quorate_proof::{Formula, Relation, implies};

/// Both formulas are true, or both are false.
fn same(one: Formula, other: Formula) -> Formula {
    implies(one.clone(), other.clone()) & implies(other, one)
}
