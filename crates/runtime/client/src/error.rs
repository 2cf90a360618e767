//! Errors of client operations.

use crate::reason::{self, DENIED};
use std::fmt;
use tonic::Code;

/// A member that was tried, with its last response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    /// The member's address.
    pub endpoint: String,
    /// The member's response, or the reason why there was none.
    pub answer: String,
}

impl fmt::Display for Tried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.answer)
    }
}

/// The error of a client operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// An endpoint is not `host:port` or has the wrong scheme, or no endpoint was given.
    #[error("the endpoint {endpoint:?} cannot be used: {reason}")]
    Endpoint {
        /// The endpoint, without the parts that may hold a secret.
        endpoint: String,
        /// The reason why it cannot be used.
        reason: String,
    },
    /// The request is invalid on every member. It had no effect.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// No member that can answer, such as the leader, was reached in time. The request had no effect.
    #[error("no member that can answer was reached ({})", list(.tried))]
    Unavailable {
        /// The members that were tried, with their last responses.
        tried: Vec<Tried>,
    },
    /// A write was sent, but its outcome is unknown: it may have been applied, be applied later, or never.
    #[error("the write may or may not take effect ({})", list(.tried))]
    Unknown {
        /// The members that were tried, with their last responses.
        tried: Vec<Tried>,
    },
    /// A stream has missed items because its receiver was too slow.
    #[error("{0}")]
    Lagged(String),
    /// A stream has ended because its member stopped or became unreachable.
    #[error("the stream has ended: {0}")]
    Ended(String),
    /// A member refused the request for another reason, or sent an invalid response.
    #[error("{0}")]
    Unexpected(String),
}

/// The cause of a [`ClientError`], for a program that must react to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// See [`ClientError::Endpoint`].
    Endpoint,
    /// The request is invalid for another cause than [`ErrorKind::NotPossible`]. It had no effect.
    Invalid,
    /// The key's space does not offer the level or the operation. The request had no effect.
    NotPossible,
    /// See [`ClientError::Unavailable`].
    Unavailable,
    /// See [`ClientError::Unknown`].
    Unknown,
    /// See [`ClientError::Lagged`].
    Lagged,
    /// See [`ClientError::Ended`].
    Ended,
    /// The access rules have refused the request. It had no effect.
    Denied,
    /// The lock that fences the write is no longer held. The write had no effect.
    NotHeld,
    /// A member is not known to run a release that supports the request. It had no effect.
    NotUpgraded,
    /// Another cluster answers at the address, for example after a rebuild. The request had no effect.
    OtherCluster,
    /// The key-value store has refused a write, because a disk or the memory is nearly full. The other services try
    /// further members, and end with [`ErrorKind::Unavailable`].
    NoRoom,
    /// Any other cause, which may get a kind of its own in a later release.
    Other,
}

impl ClientError {
    /// The cause of this error.
    pub fn kind(&self) -> ErrorKind {
        reason::kind(self)
    }
}

/// Whether a server's access rules refused the request. It had no effect, and retrying does not help.
pub fn is_denied(error: &ClientError) -> bool {
    error.kind() == ErrorKind::Denied
}

fn list(tried: &[Tried]) -> String {
    match tried {
        [] => "no member was tried".to_owned(),
        tried => {
            let tried: Vec<_> = tried.iter().map(Tried::to_string).collect();
            tried.join("; ")
        }
    }
}

/// A failed operation.
#[derive(Debug)]
pub struct Failed {
    /// The status code of the final error; `None` after a timeout, `Unimplemented` if no address is that of a member.
    pub code: Option<Code>,
    /// Whether an attempt may have had an effect, now or later.
    pub unknown: bool,
    /// The members that were tried, with their last responses.
    pub tried: Vec<Tried>,
}

impl Failed {
    /// Converts the failure of a write to an error: `Unknown` if an attempt may have had an effect.
    #[must_use]
    pub fn of_write(self) -> ClientError {
        match self.unknown {
            true => ClientError::Unknown { tried: self.tried },
            false => self.into(),
        }
    }
}

/// The error to report for an operation that may be retried.
impl From<Failed> for ClientError {
    fn from(failed: Failed) -> Self {
        let last = || {
            let last = failed.tried.last();
            last.map_or_else(String::new, |tried| tried.answer.clone())
        };
        match failed.code {
            None | Some(Code::Unimplemented) => ClientError::Unavailable {
                tried: failed.tried,
            },
            Some(Code::InvalidArgument | Code::OutOfRange) => ClientError::Invalid(last()),
            Some(Code::FailedPrecondition | Code::NotFound) => ClientError::Unexpected(last()),
            Some(Code::PermissionDenied | Code::Unauthenticated) => {
                ClientError::Unexpected(DENIED.mark(&last()))
            }
            Some(_) => ClientError::Unexpected(format!("unexpected answer: {}", last())),
        }
    }
}
