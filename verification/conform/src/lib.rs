//! Trace validation: checks a recorded run of a real cluster against the specification.
//!
//! Members with an event log record every step of their machine before its effects are released. [`conform`] takes the
//! logs of all members of a cluster, through kills, stops and whatever its network did, and runs four checks, each
//! stricter than the one before:
//!
//! 1. **Replay.** Does each member's machine, given the recorded events again, produce exactly the recorded effects?
//!    (`quorate_driver::Replayer`)
//! 2. **Order.** Was everything that was received sent before, and is there one order of all steps that agrees with
//!    that? Vector clocks decide, not the hosts' clocks. (`order.rs`)
//! 3. **Invariants.** Do the properties of the protocol hold of the whole history, in that order?
//!    (`history.rs`) And do the proved rules of Raft allow each step? (`rules.rs`)
//! 4. **Specification.** Is each step, in that order, a step of `specs/raft/Raft.tla`? The states of the machines are
//!    mapped by the abstraction of `quorate-refinement`, and TLC decides. Messages may be lost without a log entry; the
//!    specification has no other freedom. (`windows.rs`, `specs/raft/TraceRaft.tla`, `tlc.rs`)
//!
//! The first two know nothing of Raft; `member.rs` converts a log to the step size of specifications, with syncs and
//! crashes as steps of their own.
//!
//! [`conform_collectors`] runs the first three checks on a collector cluster. (`collectors.rs`)
//!
//! Like the specification, the validation leaves out outputs to clients, timers, and the limit on the bytes of a
//! message. A leader that cut an append short because of that limit would be found to differ.
//!
//! A check runs only if the earlier ones have found nothing, except that the invariants are checked on all steps that
//! could be ordered. The proved rules follow changes of members; if a node without logs becomes a voter, they follow the
//! run only up to that entry.
//!
//! TLC does not search. For each step it gets the action, its argument, the observed state and the messages that were
//! sent, so there is either exactly one successor or a finding. It starts each window of 500 steps (`--window`) from the
//! recorded state. The method follows Cirstea, Kuppe, Loillier and Merz, *Validating Traces of Distributed Programs
//! Against TLA+ Specifications* (2024), who let TLC search for the values that a log omits.

mod causal_replay;
mod collectors;
mod history;
mod member;
mod order;
mod raft;
mod report;
mod rules;
mod run;
mod tlc;
mod validation;
mod windows;

pub use collectors::{CollectorReport, conform_collectors};
pub use raft::RaftLike;
pub use report::{Finding, MemberReport, Part, Report, Specification};
pub use run::{MemberLogs, Options, conform};
pub use tlc::{Tools, ToolsError};

use quorate_driver::Divergence;
use std::path::PathBuf;

/// An error that prevents a validation from giving a result.
#[derive(Debug, thiserror::Error)]
pub enum ConformError {
    /// The given members do not form one group.
    #[error("{0}")]
    Usage(String),
    /// A file cannot be read or written.
    #[error("{attempt}: {source}")]
    Local {
        /// The operation that failed.
        attempt: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The replay of a log diverges from the recording.
    #[error(transparent)]
    Replay(Divergence),
    /// TLC failed to check the trace.
    #[error("TLC failed on {module}: {reason}")]
    Tlc {
        /// The module given to TLC.
        module: String,
        /// The reason for the failure.
        reason: String,
    },
}

/// Why a log cannot be told to its end.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    /// The replay of a log diverges from the recording.
    #[error(transparent)]
    Replay(#[from] Divergence),
    /// The log does not fit a node's step size: a sync splits the records of a step, or a message has no source.
    #[error("{}:{line}: {reason}", file.display())]
    Grain {
        file: PathBuf,
        line: usize,
        reason: String,
    },
}
