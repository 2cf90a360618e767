//! Raft, checked.
//!
//! The nodes run [`quorate_raft::Raft`] as it runs in production. The clients, the properties that every replicated log
//! has, and the simulation are those of [`quorate_verify_consensus`]. This crate adds the invariants of the Raft paper,
//! leases, hand-overs, changes of members, and the configurations.

#[cfg(feature = "abstraction")]
pub mod abstraction;
mod display;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod leases;
mod limits;
pub mod liveness;
mod members;
mod model;
mod properties;
#[cfg(feature = "refinement")]
pub mod refinement;
mod scopes;
pub mod simulation;
mod steps;

#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::Limits;
pub use model::{Observed, RaftProtocol};
pub use quorate_verify_consensus::{Digits, Op};
pub use scopes::scope;

/// A model of Raft: nodes, scripts of clients, bounds. `RaftModel::new` takes a name and [`Limits`].
pub type RaftModel = quorate_verify_consensus::Model<Limits>;

/// All clients of a [`RaftModel`], and its history variables.
pub type Clients = quorate_verify_consensus::Clients<quorate_raft::Entry<u8>, Observed>;
