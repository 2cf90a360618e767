//! Failures of a command: those of the checker's commands, and those of clusters.

use quorate_client::ClientError;
use quorate_process::outcome::{self, Outcome};
use std::fmt::Display;
use std::io;

/// Why a command did not come to a result.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The other side of a connection.
    #[error("{0}")]
    Cluster(String),
    /// The members that a client asked.
    #[error(transparent)]
    Client(ClientError),
    /// The command line or this machine.
    #[error(transparent)]
    Here(#[from] outcome::Failure),
}

impl Failure {
    /// The exit status that this failure ends the process with.
    pub fn outcome(&self) -> Outcome {
        match self {
            Failure::Cluster(_) | Failure::Client(_) => Outcome::Cluster,
            Failure::Here(failure) => failure.outcome(),
        }
    }

    /// A request that can be seen to be wrong only when it is carried out.
    pub fn usage(why: String) -> Self {
        outcome::Failure::Usage(why).into()
    }

    /// A fault of this machine that is not an I/O error.
    pub fn fault(why: String) -> Self {
        outcome::Failure::Fault(why).into()
    }

    /// A fault of this machine while attempting something; for `map_err`.
    pub fn local(attempt: impl Display) -> impl FnOnce(io::Error) -> Self {
        let failed = outcome::Failure::local(attempt);
        move |source| failed(source).into()
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Endpoint { .. } | ClientError::Invalid(_) => {
                Failure::usage(error.to_string())
            }
            _ => Failure::Client(error),
        }
    }
}

impl From<quorate_coordination::Error> for Failure {
    fn from(error: quorate_coordination::Error) -> Self {
        match error {
            quorate_coordination::Error::Client(error) => error.into(),
            error @ quorate_coordination::Error::PartiesMismatch { .. } => {
                Failure::usage(error.to_string())
            }
            error => Failure::Cluster(error.to_string()),
        }
    }
}

impl From<quorate_server::Error> for Failure {
    fn from(error: quorate_server::Error) -> Self {
        use quorate::node::RestoreError;
        use quorate::protocol::storage::OpenError;
        use quorate_server::Error;
        match error {
            Error::Io { attempt, source } => Failure::local(attempt)(source),
            Error::Restore(RestoreError::NoAnswer { .. } | RestoreError::MembershipChanging) => {
                Failure::Cluster(error.to_string())
            }
            Error::Config(_)
            | Error::Restore(_)
            | Error::Data(
                OpenError::Identity { .. }
                | OpenError::LacksEntries { .. }
                | OpenError::OlderCopy { .. },
            ) => Failure::usage(error.to_string()),
            _ => Failure::fault(error.to_string()),
        }
    }
}
