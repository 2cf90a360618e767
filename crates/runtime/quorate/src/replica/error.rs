//! Errors of a replica, one enum per boundary.

use crate::{GroupError, NodeId, NotReady, Rejected};
use quorate_raft::{ConfigError, Refusal};

/// Why a replica did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The node does not take part in the group.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Why a request was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// This member does not lead. The request had no effect and will have none.
    #[error("this member does not lead{}", names(*.leader))]
    NotLeader {
        /// The leader to try next, if known.
        leader: Option<NodeId>,
    },
    /// Too many requests or bytes are pending, a command is too long, or a leadership transfer failed. The request had
    /// no effect and will have none.
    #[error(
        "too many pending requests, a command that is too long, or a failed leadership transfer"
    )]
    Busy,
    /// Leadership was lost, or the replica stopped, while the request waited: it may or may not happen.
    /// Try again with the same session and sequence to learn which.
    #[error("leadership was lost meanwhile; the request may or may not take effect")]
    Unknown,
    /// The replica has stopped. The request had no effect and will have none.
    #[error("the replica has stopped")]
    Stopped,
}

impl From<Rejected> for SubmitError {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Busy => SubmitError::Busy,
            Rejected::Stopped => SubmitError::Stopped,
        }
    }
}

impl From<Refusal> for SubmitError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotLeader { leader } => SubmitError::NotLeader { leader },
            Refusal::Busy => SubmitError::Busy,
        }
    }
}

/// The error of [`Replica::try_write`](crate::Replica::try_write).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The command is too long to be replicated. It had no effect, and a retry fails in the same way.
    #[error("a command of {bytes} bytes is too long: it may have {most}")]
    TooLong {
        /// The length of the command in bytes.
        bytes: usize,
        /// The maximum length in bytes.
        most: usize,
    },
    /// The write was not answered. It may be retried, at this member or at another one.
    #[error(transparent)]
    Submit(#[from] SubmitError),
}

fn names(leader: Option<NodeId>) -> String {
    leader.map_or_else(String::new, |leader| format!("; {leader} does"))
}

/// The error of `Replica::apply` and `Replica::query`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// No leader accepted the request, for example because members are unreachable. It had no effect and will have
    /// none.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// The leader may run release 0.1, which takes no requests of other members. The request had no effect and will have
    /// none.
    #[error("members are being upgraded: until all are, only the leader takes requests, which is member {}", leader.0)]
    Upgrading {
        /// The leader.
        leader: NodeId,
    },
    /// Too many requests or bytes are pending. The request had no effect and will have none.
    #[error("too many pending requests")]
    Busy,
    /// The command is too long to be replicated. It had no effect and will have none.
    #[error("a command of {bytes} bytes is too long: it may have {most}")]
    TooLong {
        /// The length of the command in bytes.
        bytes: usize,
        /// The maximum length in bytes.
        most: usize,
    },
    /// The leader was lost, or the replica stopped, while the request waited: a command may or may not take effect.
    #[error("the request may or may not take effect: {}", because(.0.as_ref()))]
    Unknown(
        /// Why there is no other leader, if there is none.
        Option<NotReady>,
    ),
    /// The replica has stopped. The request had no effect and will have none.
    #[error("the replica has stopped")]
    Stopped,
}

fn because(missing: Option<&NotReady>) -> String {
    missing.map_or_else(
        || "the leader was lost meanwhile".to_owned(),
        NotReady::to_string,
    )
}

/// Changes are missing: the subscriber was too slow, or a snapshot replaced them. The subscription goes on after the
/// gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{missed} changes were missed by a slow subscriber")]
pub struct Lagged {
    /// The number of missed changes.
    pub missed: u64,
}
