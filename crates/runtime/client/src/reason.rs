//! The reasons for refusals that a status code does not tell apart. `docs/services/grpc.md` lists them.
//!
//! A member names the reason in the metadata of the status. Its message also begins with fixed words, which must never
//! change: neither a failure on a `Pipeline` nor a [`ClientError`] has a field
//! for the reason. Only this file compares a message with them.

use crate::{ClientError, ErrorKind};
use std::fmt;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The metadata key.
pub const KEY: &str = "quorate-reason";

/// A reason for a refusal. It is displayed as the words with which its message begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason {
    name: &'static str,
    words: &'static str,
}

const fn reason(name: &'static str, words: &'static str) -> Reason {
    Reason { name, words }
}

/// The access rules have refused the request. Members send no metadata for this, because it has codes of its own.
pub const DENIED: Reason = reason("denied", "access denied: ");
/// The lock that fences a write is no longer held.
pub const NOT_HELD: Reason = reason("not-held", "not held");
/// Some member may be unable to read the command.
pub const NOT_UPGRADED: Reason = reason("not-upgraded", "not upgraded");
/// The key's space does not offer the level or the operation.
pub const NOT_POSSIBLE: Reason = reason("not-possible", "not possible in");
/// The request belongs to another cluster.
pub const OTHER_CLUSTER: Reason = reason("other-cluster", "another cluster");
/// The disk or memory of a member that the write needs is nearly full.
pub const NO_ROOM: Reason = reason("no-room", "no room: ");
/// A key space lacks its quorum or exceeds its lag. The client may retry.
pub const REFUSED: Reason = reason("refused", "refused: ");

const ALL: [Reason; 7] = [
    DENIED,
    NOT_HELD,
    NOT_UPGRADED,
    NOT_POSSIBLE,
    OTHER_CLUSTER,
    NO_ROOM,
    REFUSED,
];

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words)
    }
}

impl Reason {
    /// A status with this reason.
    pub fn status(self, code: Code, message: impl fmt::Display) -> Status {
        self.attach(Status::new(code, self.mark(&message.to_string())))
    }

    /// Names this reason in a status whose message begins with its words.
    pub fn attach(self, mut status: Status) -> Status {
        let name = MetadataValue::from_static(self.name);
        status.metadata_mut().insert(KEY, name);
        status
    }

    /// The rest of `message`, if it has this reason.
    pub fn strip(self, message: &str) -> Option<&str> {
        message.strip_prefix(self.words)
    }

    /// Whether `message` has this reason.
    pub fn matches(self, message: &str) -> bool {
        self.strip(message).is_some()
    }

    /// Makes `message` begin with the words of this reason.
    pub(crate) fn mark(self, message: &str) -> String {
        match self.matches(message) {
            true => message.to_owned(),
            false => format!("{}: {message}", self.words.trim_end_matches([':', ' '])),
        }
    }
}

/// The message of `status`. It begins with the words of the reason in the metadata, however the member has worded it.
pub(crate) fn message(status: &Status) -> String {
    let name = status.metadata().get(KEY);
    let reason = ALL
        .iter()
        .find(|it| name.is_some_and(|name| name == it.name));
    reason.map_or_else(
        || status.message().to_owned(),
        |it| it.mark(status.message()),
    )
}

pub(crate) fn kind(error: &ClientError) -> ErrorKind {
    match error {
        ClientError::Endpoint { .. } => ErrorKind::Endpoint,
        ClientError::Invalid(why) if NOT_POSSIBLE.matches(why) => ErrorKind::NotPossible,
        ClientError::Invalid(_) => ErrorKind::Invalid,
        ClientError::Unavailable { .. } => ErrorKind::Unavailable,
        ClientError::Unknown { .. } => ErrorKind::Unknown,
        ClientError::Lagged(_) => ErrorKind::Lagged,
        ClientError::Ended(_) => ErrorKind::Ended,
        ClientError::Unexpected(why) if DENIED.matches(why) => ErrorKind::Denied,
        ClientError::Unexpected(why) if NOT_HELD.matches(why) => ErrorKind::NotHeld,
        ClientError::Unexpected(why) if NOT_UPGRADED.matches(why) => ErrorKind::NotUpgraded,
        ClientError::Unexpected(why) if OTHER_CLUSTER.matches(why) => ErrorKind::OtherCluster,
        ClientError::Unexpected(why) if NO_ROOM.matches(why) => ErrorKind::NoRoom,
        ClientError::Unexpected(_) => ErrorKind::Other,
    }
}
