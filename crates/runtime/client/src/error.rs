//! Errors of client operations.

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
        /// The endpoint as it was given.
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

/// The beginning of a refusal by access rules.
const DENIED: &str = "access denied: ";

/// Whether a server's access rules refused the request. It had no effect, and retrying does not help.
pub fn is_denied(error: &ClientError) -> bool {
    matches!(error, ClientError::Unexpected(why) if why.starts_with(DENIED))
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
                let why = last();
                let why = why.strip_prefix(DENIED).unwrap_or(&why);
                ClientError::Unexpected(format!("{DENIED}{why}"))
            }
            Some(_) => ClientError::Unexpected(format!("unexpected answer: {}", last())),
        }
    }
}
