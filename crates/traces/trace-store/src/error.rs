//! Errors of a store. None is caused by a client.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_storage::lsm;

/// The advice that ends a report of damage.
const ADVICE: &str = "; restore its files, or move the directory away to begin with an empty store";

/// A fault of the store or of the disk under it.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// Another process has the store open.
    #[error("the trace store in {} is in use by another process", dir.display())]
    InUse { dir: PathBuf },
    /// The stored data is corrupt, is in a bad sector, or its file is missing.
    #[error("the trace store is damaged: {problem}")]
    Damaged {
        /// The kind of damage, and where it is.
        problem: String,
    },
    /// Damage in the LSM tree's own files. The embedded store reports it to its callers as [`StoreError::Damaged`].
    #[doc(hidden)]
    #[error("the trace store is damaged: {0}")]
    DamagedTree(lsm::Damage),
    /// A read or a write failed. After a failed write the store refuses writes until it is reopened, because the state
    /// on disk is unknown; reads still work. If the disk was full, the store reopens itself.
    #[error("the trace store cannot reach its files: {source}")]
    Io {
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// An earlier write failed. Unless the disk was only full, the store has to be opened again.
    #[error("the trace store takes no more traces, because a write failed before")]
    Stopped,
    /// A fragment is longer than can be stored: 1 GiB.
    #[error("a fragment of {bytes} bytes is too long")]
    TooLarge {
        /// The fragment's length.
        bytes: usize,
    },
    /// The store does not implement an optional method.
    #[error("this trace store does not support {operation}")]
    Unsupported {
        /// The operation that was requested.
        operation: &'static str,
    },
}

impl StoreError {
    pub(crate) fn damaged(problem: impl Into<String>) -> StoreError {
        StoreError::Damaged {
            problem: problem.into(),
        }
    }

    /// Adds the store's directory and the remedy to a report of damage. Every error that leaves the store passes this once.
    pub(crate) fn located(self, dir: &Path) -> StoreError {
        let dir = dir.display().to_string();
        let problem = match self {
            StoreError::Damaged { problem } => problem,
            StoreError::DamagedTree(damage) => damage.to_string(),
            StoreError::Io { source } if source.kind() == io::ErrorKind::UnexpectedEof => {
                "a file is cut off".to_owned()
            }
            other => return other,
        };
        StoreError::damaged(format!("{problem}, in {dir}{ADVICE}"))
    }

    /// The message without the store's advice, for a program that handles the damage itself or has its own advice.
    #[doc(hidden)]
    pub fn without_advice(&self) -> String {
        match self {
            StoreError::Damaged { problem } => {
                StoreError::damaged(problem.trim_end_matches(ADVICE)).to_string()
            }
            other => other.to_string(),
        }
    }

    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, StoreError::Damaged { .. }) || self.is_damage_in_tree()
    }

    pub(crate) fn is_damage_in_tree(&self) -> bool {
        matches!(self, StoreError::DamagedTree(_))
    }

    /// Whether the disk has no room left.
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        match self {
            StoreError::Io { source } => {
                matches!(source.kind(), StorageFull | QuotaExceeded | FileTooLarge)
            }
            _ => false,
        }
    }
}

impl From<io::Error> for StoreError {
    fn from(source: io::Error) -> Self {
        StoreError::Io {
            source: Arc::new(source),
        }
    }
}

impl From<fjall::Error> for StoreError {
    fn from(error: fjall::Error) -> Self {
        match (lsm::damage(&error), error) {
            (Some(damage), _) => StoreError::DamagedTree(damage),
            (None, fjall::Error::Poisoned) => StoreError::Stopped,
            // The disk works, so this must not stop the store as an I/O error would.
            (None, fjall::Error::KeyspaceDeleted) => StoreError::damaged("a partition is missing"),
            (None, other) => lsm::into_io(other).into(),
        }
    }
}

impl lsm::Failure for StoreError {
    fn io(&self) -> Option<&io::Error> {
        match self {
            StoreError::Io { source } => Some(source),
            _ => None,
        }
    }

    fn in_use(dir: &Path) -> Self {
        let dir = dir.to_owned();
        StoreError::InUse { dir }
    }
}
