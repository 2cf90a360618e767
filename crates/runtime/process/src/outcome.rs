//! Exit statuses of commands, and their failures.
//!
//! A pipeline that runs `check` must distinguish "your protocol is wrong" from "the port was taken", so the two never
//! share an exit status.

use std::fmt::Display;
use std::io;
use std::process::ExitCode;

/// Exit status of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Outcome {
    /// Done, and everything that was checked holds.
    Holds = 0,
    /// Done, and something that was checked does not hold.
    Refuted = 1,
    /// Invalid command line; clap uses the same status.
    Usage = 2,
    /// A cluster cannot be reached or does not behave.
    Cluster = 3,
    /// A failure on the local computer, such as an I/O error.
    Local = 4,
    /// Interrupted before completion; the status that a shell reports for `SIGINT`.
    Interrupted = 130,
    /// The reader closed standard output, as `head` does; the status that a shell reports for `SIGPIPE`. Not an error,
    /// so no message is printed.
    Unread = 141,
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> Self {
        ExitCode::from(outcome as u8)
    }
}

/// The reason why a command has no result.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// A usage error that is detected only when the command runs.
    #[error("{0}")]
    Usage(String),
    /// A local I/O error, with the operation that was attempted.
    #[error("{attempt}: {source}")]
    Local {
        /// The attempt, such as "writing report.json".
        attempt: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A local failure other than an I/O error.
    #[error("{0}")]
    Fault(String),
}

impl Failure {
    /// The exit status that this failure ends the process with.
    pub fn outcome(&self) -> Outcome {
        match self {
            Failure::Usage(_) => Outcome::Usage,
            // Only a pipe can fail this way here: the client library reports broken connections as its own errors.
            Failure::Local { source, .. } if source.kind() == io::ErrorKind::BrokenPipe => {
                Outcome::Unread
            }
            Failure::Local { .. } | Failure::Fault(_) => Outcome::Local,
        }
    }

    /// Wraps an I/O error with the operation that was attempted; for `map_err`.
    pub fn local(attempt: impl Display) -> impl FnOnce(io::Error) -> Self {
        let attempt = attempt.to_string();
        move |source| Failure::Local { attempt, source }
    }
}
