//! Errors of the record log, one enum per boundary.

use quorate_machine::GroupId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// Why a record log could not be opened. All of them are local: no peer and no client causes one.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The path exists and is not a directory.
    #[error("{} is not a directory; a node keeps its records in a directory of its own", dir.display())]
    NotADirectory {
        /// The path that was asked for.
        dir: PathBuf,
    },
    /// Another process has the directory open. One process per data directory: two would answer for one node.
    #[error("the data directory {} is in use by {}", dir.display(), holder(*.pid))]
    InUse {
        dir: PathBuf,
        /// The id that the holding process wrote to the lock file, if it could be read.
        pid: Option<u32>,
    },
    /// The directory belongs to another member or cluster, or its identity cannot be read.
    #[error("the data directory {} {problem}", dir.display())]
    Identity {
        dir: PathBuf,
        /// The problem, phrased to follow the directory's name in the message.
        problem: String,
    },
    /// The directory is known to lack entries that its member has acknowledged.
    #[error(
        "{}; move the directory away and recover the member's data from the other members: quorate member restore",
        self.without_advice()
    )]
    LacksEntries { dir: PathBuf },
    /// The member has run with a later copy of the directory.
    #[error(
        "{}: start it with that. If that is lost and the other members work, set this one aside and recover the member's \
         data from them: quorate member restore. If the directories of all members are refused or were put back, keep them, \
         list all members in each configuration, and then create the file accept-older-copy in each directory",
        self.without_advice()
    )]
    OlderCopy { dir: PathBuf, member: u32 },
    /// The data on disk differs from what was written: starting would lose acknowledged records.
    #[error("{}. Nothing was changed", describe_damage(file, *.offset, problem))]
    Damaged {
        /// The damaged file.
        file: PathBuf,
        /// The approximate byte offset at which the damage begins.
        offset: u64,
        /// A description of the damage.
        problem: String,
    },
    /// The directory or a file in it could not be read, created or written.
    #[error("cannot open the record log: {action} {} failed: {source}", path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

fn describe_damage(file: &Path, offset: u64, problem: &str) -> String {
    let file = file.display();
    format!("the record log is damaged at byte {offset} of {file}: {problem}")
}

fn holder(pid: Option<u32>) -> String {
    match pid {
        Some(pid) => format!("process {pid}"),
        None => "another process".to_owned(),
    }
}

impl OpenError {
    /// The message for a program that handles the error itself, or has its own advice. It omits the advice for lost entries
    /// and for an older copy, and the remark that a damaged log was left unchanged.
    #[doc(hidden)]
    pub fn without_advice(&self) -> String {
        match self {
            OpenError::Damaged {
                file,
                offset,
                problem,
            } => describe_damage(file, *offset, problem),
            OpenError::LacksEntries { dir } => format!(
                "the data directory {} lacks entries that its member has acknowledged",
                dir.display()
            ),
            OpenError::OlderCopy { dir, member } => format!(
                "the data directory {} is an older copy, and member {member} has taken part with a later one",
                dir.display()
            ),
            other => other.to_string(),
        }
    }

    /// For `map_err`: says what was tried and where.
    pub(crate) fn io(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| OpenError::Io {
            action,
            path,
            source,
        }
    }
}

/// The error with which a callback stops a replay; it is returned in [`ReadError::Refused`].
pub type Refusal = Box<dyn std::error::Error + Send + Sync>;

/// Why records could not be replayed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// A batch is missing or is not what was written.
    #[error("the records of group {group} are damaged at batch {batch}: {problem}")]
    Damaged {
        group: GroupId,
        /// The number of the batch within the group, from 1.
        batch: u64,
        /// A description of the damage.
        problem: String,
    },
    /// The receiver of the records refused one of them.
    #[error("a record of batch {batch} of group {group} was refused: {source}")]
    Refused {
        group: GroupId,
        /// The number of the batch within the group, from 1.
        batch: u64,
        /// The receiver's reason.
        source: Refusal,
    },
}

/// Why a batch was not accepted. The caller's fault, except for [`AppendError::Stopped`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AppendError {
    /// A record is larger than [`Options::max_record_bytes`](crate::Options::max_record_bytes).
    #[error("a record of {bytes} bytes exceeds the limit of {limit}")]
    RecordTooLarge {
        /// The record's length.
        bytes: usize,
        limit: usize,
    },
    /// The batch is larger than [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
    #[error("a batch of {bytes} bytes exceeds the limit of {limit}")]
    BatchTooLarge {
        /// The batch's length as written.
        bytes: usize,
        limit: usize,
    },
    /// The highest group id is reserved for the log itself.
    #[error("the group id {0} is reserved")]
    ReservedGroup(GroupId),
    /// The log was closed, or the disk failed and the node is about to stop.
    #[error("the record log has stopped")]
    Stopped,
}

/// The disk failed under a running log. Final: nothing is acknowledged after it.
///
/// A sync that failed is never tried again, because the kernel may have dropped the dirty pages and
/// report success the second time (Rebello et al., "Can Applications Recover from fsync Failures?",
/// USENIX ATC 2020).
#[derive(Debug, Clone, Error)]
#[error("cannot write the record log in {}: {operation} failed: {source}", dir.display())]
pub struct StorageError {
    /// The data directory.
    pub dir: PathBuf,
    /// The operation that failed: a write, a sync, the creation of a file.
    pub operation: &'static str,
    /// The underlying I/O error.
    pub source: Arc<io::Error>,
}
