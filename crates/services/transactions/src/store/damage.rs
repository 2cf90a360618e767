//! Messages for failures of the store's files: the place, the cause and the remedy.

use std::io;
use std::path::Path;

use fjall::Error;
use quorate::protocol::storage::lsm::{self, Failure};

use super::StoreError;

const REMEDY: &str = "No other member has this store's keys. To continue without them, stop the member, move its data \
                      directory away, and recover the other services: quorate member restore";

/// The message for a failure of a store whose directory the caller does not know.
pub(super) fn describe(error: &Error) -> String {
    message(error, "the member's data directory (store-*)")
}

/// The message for a `file` of a running store that the scrub has found damaged.
pub(super) fn of_file(file: &Path, cause: &io::Error) -> String {
    format!(
        "the store for transactions is damaged in {}: {cause}. Copy its keys before the member stops. {REMEDY}",
        file.display()
    )
}

/// The message for a failed read of the store in `dir`, unless the cause is not damage and may pass.
pub(super) fn of_read(error: &Error, dir: &Path) -> Option<String> {
    lsm::damage(error).map(|_| message(error, &dir.display().to_string()))
}

impl Failure for StoreError {
    fn io(&self) -> Option<&io::Error> {
        match self {
            StoreError::Files(error) | StoreError::Open { error, .. } => error.io(),
            _ => None,
        }
    }
}

/// Adds the store's directory to a failure of its files.
pub(super) fn locate(error: StoreError, dir: &Path) -> StoreError {
    let error = match error {
        StoreError::Files(error) => error,
        StoreError::Checkpoint => Error::Unrecoverable,
        other => return other,
    };
    let dir = dir.to_owned();
    StoreError::Open { dir, error }
}

pub(super) fn message(error: &Error, place: &str) -> String {
    let store = format!("the store for transactions in {place}");
    match (lsm::damage(error), error.io(), error) {
        (Some(cause), ..) => format!("{store} is damaged: {cause}. {REMEDY}"),
        (_, Some(source), _) => format!("{store} cannot be read or written: {source}"),
        (.., Error::Locked) => format!("{store} is in use by another process"),
        _ => format!(
            "{store} has stopped after a failed write: check the disk, and restart the member"
        ),
    }
}
