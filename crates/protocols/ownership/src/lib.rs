//! Ownership in a collector cluster: which node seals which traces, and which nodes have them.
//!
//! Trace ids are hashed into [slots](Slot). The [`Table`] is a state machine that Raft replicates. It records:
//!
//! - the **members**, and whether they are up;
//! - the **home** of each slot, a member. Homes are balanced, and change only when members join or leave;
//! - the **[ledgers](quorate_ledger)**, through which the owners of slots write;
//! - the **[history](Period)** of each slot: for each range of ledgers, the members whose stores have the revisions that
//!   were sealed in them;
//! - the **[barrier](Barrier)** behind which an hour of the shared archive is complete.
//!
//! # Placement
//!
//! The *targets* of a slot are its home and the members that follow it in the order of their ids, as many as there are
//! copies. While a target is down, the next member that is up takes its place in the slot's ledger. The first of the
//! holders is the owner. The leader computes this with [`Table::plan`] and submits the result as a command. The table
//! is safe with any plan; a plan only has to be good. If members have [zones](Table::zone), the order alternates
//! between the zones, and a member of a further zone is preferred.
//!
//! # Moving stored traces
//!
//! A member is *complete* for a slot if it is in every period of its history. A target that is not complete copies the
//! periods that it lacks from a member that has them ([`Table::backfill`]). This one mechanism serves a member that
//! has joined, a member that was down for a while, and the replacement of a lost copy. Until a target is complete, a
//! complete member stays a holder of the slot's ledger, so that one member can answer any query about the slot.

#![warn(missing_docs)]

mod barrier;
mod command;
#[doc(hidden)]
pub mod copies;
#[doc(hidden)]
pub mod founding;
mod history;
mod invariants;
mod plan;
#[doc(hidden)]
pub mod repair;
mod table;
mod zones;

pub use barrier::{ArchiveReport, Barrier, Hour};
pub use command::{Arrangement, Command, Gap, Refusal, Response};
pub use history::{Cover, Period};
pub use invariants::Violation;
pub use quorate_ledger::{Slot, Slots};
pub use table::{COPIES_MAX, Health, Member, Table};

#[cfg(feature = "wire")]
quorate_wire::wire_by_serde!(Command, Response);

#[cfg(test)]
mod tests;
