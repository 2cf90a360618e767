//! The rules of the built-in protocols, which `quorate prove` proves safe for any number of nodes.
//!
//! The rules describe what is on the disks, so a crash is not a step. They omit everything that safety does not depend
//! on, such as timers, batches and flow control. `quorate-link` checks that the production machines follow them.
//!
//! No disk is lost. Only Raft's members change.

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
