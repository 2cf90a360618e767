//! Requests of local clients, and their answers.

use crate::{DeleteScope, Entry, Exported, Object, Snapshot, Token};
use bytes::Bytes;
use quorate_machine::NodeId;
use std::fmt;

/// The caller's number for a request. Every request gets exactly one [`Output`] with its number.
pub type RequestId = u64;

/// The change of one key. [`Policy::put`](crate::Policy::put) and [`Policy::delete`](crate::Policy::delete) choose the
/// variant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operation {
    /// Writes opaque bytes.
    Put(Bytes),
    /// Writes an object. Fields that it leaves unchanged keep their timestamps.
    PutObject(Object),
    /// Deletes the key.
    Delete(DeleteScope),
}

/// A write and its conditions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Write {
    /// The key.
    pub key: Bytes,
    /// The change.
    pub operation: Operation,
    /// The local time, in milliseconds since 1970.
    pub now_ms: u64,
    /// The write waits until the replica covers this token.
    pub after: Token,
    /// The token of the read on which the write is based. The write waits for it, and replaces only the siblings that
    /// it covers. Without a context, the write replaces all siblings on this replica.
    pub context: Option<Token>,
    /// The write is refused if a member would then lack more than this many of this replica's writes.
    pub max_lag: Option<u64>,
}

impl Write {
    /// Returns a write without conditions.
    pub fn new(key: Bytes, operation: Operation, now_ms: u64) -> Self {
        Write {
            key,
            operation,
            now_ms,
            after: Token::default(),
            context: None,
            max_lag: None,
        }
    }
}

/// An input from the local node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Command {
    /// Writes or deletes a key. The answer is [`Output::Written`].
    Write {
        /// The number of the request.
        id: RequestId,
        /// The write.
        write: Write,
    },
    /// Reads a key. The answer is [`Output::Got`].
    Get {
        /// The number of the request.
        id: RequestId,
        /// The key.
        key: Bytes,
        /// The read waits until the replica covers this token.
        after: Token,
    },
    /// Takes a copy of all data in constant time, for listings and backups. The answer is [`Output::Snapshot`].
    Snapshot {
        /// The number of the request.
        id: RequestId,
        /// The request waits until the replica covers this token.
        after: Token,
    },
    /// Adds values of a backup as new siblings with their original timestamps, all or none. Values that the replica
    /// already has are skipped. The answer is [`Output::Written`].
    Import {
        /// The number of the request.
        id: RequestId,
        /// The values, at most [`IMPORT_BYTES_MAX`](crate::IMPORT_BYTES_MAX) in total.
        values: Vec<Exported>,
    },
    /// Refuses a request with [`Refusal::Cancelled`] if it still waits for its token.
    Cancel {
        /// The number of that request.
        id: RequestId,
    },
    /// Replaces the members. This is not durable, and must be repeated after a restart.
    Members(Vec<NodeId>),
    /// Replaces the list of peers that a failure detector suspects. A wrong hint only delays replication.
    Unreachable(Vec<NodeId>),
    /// Repeats [`Config::disk_id`](crate::Config::disk_id) as the first event after a start, so that an event log can be
    /// replayed without that random number. It has no effect once the disk has an actor.
    DiskId(u64),
}

/// The answer to a request. It is released only when everything that it reflects is durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Output {
    /// The write is durable on this replica.
    Written {
        /// The number of the request.
        id: RequestId,
        /// Covers the write and everything that happened before it.
        token: Token,
    },
    /// The siblings of a key.
    Got {
        /// The number of the request.
        id: RequestId,
        /// The siblings, for [`Policy::resolve`](crate::Policy::resolve).
        entry: Entry,
        /// Covers everything that the read could see.
        token: Token,
    },
    /// A copy of all data.
    Snapshot {
        /// The number of the request.
        id: RequestId,
        /// The copy.
        snapshot: Snapshot,
    },
    /// The request had no effect.
    Refused {
        /// The number of the request.
        id: RequestId,
        /// The reason.
        reason: Refusal,
    },
}

impl Output {
    /// Returns the number of the request that this answers.
    pub fn id(&self) -> RequestId {
        match self {
            Output::Written { id, .. }
            | Output::Got { id, .. }
            | Output::Snapshot { id, .. }
            | Output::Refused { id, .. } => *id,
        }
    }
}

/// The reason why a request had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Refusal {
    /// The key is too long.
    KeyTooLong {
        /// Its length.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The value is too large.
    ValueTooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// One import has too many values.
    ImportTooLarge {
        /// Their size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The data would exceed its size limit.
    Full {
        /// The limit.
        bytes_max: u64,
    },
    /// The key would have too many siblings.
    TooManySiblings {
        /// The limit.
        siblings_max: usize,
    },
    /// A member lacks too many writes.
    Lagging {
        /// That member.
        peer: NodeId,
        /// The number of this replica's writes that it has not confirmed.
        lag: u64,
        /// The limit.
        max_lag: u64,
    },
    /// Too many requests wait for their tokens.
    TooManyWaiting,
    /// This node is not a member.
    NotMember,
    /// The request was cancelled while it waited for its token.
    Cancelled,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::KeyTooLong { bytes, bytes_max } => {
                write!(f, "the key has {bytes} bytes, and the limit is {bytes_max}")
            }
            Refusal::ValueTooLarge { bytes, bytes_max } => {
                write!(f, "the value has {bytes} bytes, and the limit is {bytes_max}")
            }
            Refusal::ImportTooLarge { bytes, bytes_max } => {
                write!(f, "the import has {bytes} bytes, and the limit is {bytes_max}")
            }
            Refusal::Full { bytes_max } => write!(
                f,
                "the available key spaces would exceed their limit of {bytes_max} bytes; delete keys or raise the limit"
            ),
            Refusal::TooManySiblings { siblings_max } => write!(
                f,
                "the key would have more than {siblings_max} siblings; read it, and write with the token of that read"
            ),
            Refusal::Lagging { peer, lag, max_lag } => write!(
                f,
                "member {} has not confirmed {lag} writes of this member, and the maximum lag is {max_lag}",
                peer.0
            ),
            Refusal::TooManyWaiting => {
                f.write_str("too many requests are waiting for this member to catch up")
            }
            Refusal::NotMember => f.write_str("this node is not a member of the cluster"),
            Refusal::Cancelled => f.write_str(
                "this member has not received all writes that the session token covers; they may be behind a \
                 partition, or lost with a disk",
            ),
        }
    }
}

impl std::error::Error for Refusal {}
