//! Failures of a command: those of the checker's commands, and those of clusters.

use quorate_checker::Outcome;
use quorate_client::ClientError;
use std::fmt::Display;
use std::io;

/// Why a command did not come to a result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The other side of a connection.
    #[error("{0}")]
    Cluster(String),
    /// The members that a client asked.
    #[error(transparent)]
    Client(ClientError),
    /// The command line or this machine.
    #[error(transparent)]
    Here(#[from] quorate_checker::Failure),
}

impl Failure {
    /// The exit status that this failure ends the process with.
    pub(crate) fn outcome(&self) -> Outcome {
        match self {
            Failure::Cluster(_) | Failure::Client(_) => Outcome::Cluster,
            Failure::Here(failure) => failure.outcome(),
        }
    }

    /// A request that can be seen to be wrong only when it is carried out.
    pub(crate) fn usage(why: String) -> Self {
        quorate_checker::Failure::Usage(why).into()
    }

    /// A fault of this machine that the system has no words for.
    pub(crate) fn fault(why: String) -> Self {
        quorate_checker::Failure::Fault(why).into()
    }

    /// A fault of this machine while attempting something; for `map_err`.
    pub(crate) fn local(attempt: impl Display) -> impl FnOnce(io::Error) -> Self {
        let failed = quorate_checker::Failure::local(attempt);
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
