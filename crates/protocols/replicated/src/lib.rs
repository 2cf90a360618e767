//! What consensus protocols share: the replicated state, sessions, snapshots, and the trait [`Consensus`].
//!
//! Raft, Multi-Paxos and ZAB differ in how they agree on a sequence of [`Payload`]s. They take the same [`Config`] and
//! [`Command`]s, apply the sequence to the same [`Replicated`] state, and report it by the same [`Output`]s. So one
//! runtime, one model of clients and one suite of tests serve all of them, and any other implementation of the trait.
//!
//! The public modules are building blocks for such an implementation:
//!
//! | module | purpose |
//! |---|---|
//! | [`batch`] | the queue of proposals, and the limits of messages, records and steps |
//! | [`reads`] | linearizable reads without a log entry |
//! | [`repair`] | rebuilding a log from the damaged logs of all members |
//! | [`transfer`] | sending and receiving a snapshot in parts |
//! | [`slow_disks`] | telling slow members from failed ones |
//! | [`versions`] | changing to a later version of the application's state machine |
//! | `wire` | the encodings of entries and snapshot parts (feature `wire`) |
//!
//! # Promises and properties
//!
//! A line that begins with "Property" names the property that checks a promise, as `quorate check` reports it. The crate
//! `quorate-verify-consensus` defines the properties, and runs them on Raft, Multi-Paxos and ZAB. Its state machines have
//! one version, so [`versions`] has a model of its own, and tests cover [`Output::Unreadable`].

pub mod batch;
mod command;
mod config;
mod consensus;
mod log;
mod members;
mod parts;
pub mod reads;
pub mod repair;
mod session;
pub mod slow_disks;
mod snapshot;
mod sorted;
pub mod transfer;
mod types;
pub mod versions;
#[cfg(feature = "wire")]
pub mod wire;

pub use command::{Command, Output, Refusal, Request, RoleName};
pub use config::{Config, ConfigError};
#[doc(hidden)]
pub use consensus::EntryProgress;
pub use consensus::{Consensus, Contents};
pub use log::Log;
pub use members::Members;
pub use session::{Outcome, Replicated, StateMachine};
pub use snapshot::{Part, Saved, Snapshot, SnapshotFormat, StateCopy};
#[doc(hidden)]
pub use types::PayloadView;
pub use types::{Entry, Index, Payload, Position, SessionId, Term};
