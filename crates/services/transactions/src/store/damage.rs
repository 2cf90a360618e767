//! Messages for failures of the store's files: the place, the cause and the remedy.

use std::io::{self, ErrorKind};
use std::path::Path;

use fjall::{Error, LsmError};

use super::StoreError;

const REMEDY: &str = "No other member has this store's keys. To continue without them, stop the member, move its data \
                      directory away, and recover the other services: quorate member restore";

/// The message for a failure of a store whose directory the caller does not know.
pub(super) fn describe(error: &Error) -> String {
    match error {
        Error::Io(source) if source.get_ref().is_some_and(|it| it.is::<Located>()) => {
            source.to_string()
        }
        error => message(error, "the member's data directory (store-*)"),
    }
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
    let may_pass = matches!(error, Error::Io(_) | Error::Storage(LsmError::Io(_)));
    (!may_pass).then(|| message(error, &dir.display().to_string()))
}

/// Adds the store's directory to a failure of its files.
pub(super) fn locate(error: StoreError, dir: &Path) -> StoreError {
    let error = match error {
        StoreError::Files(error) => error,
        StoreError::Checkpoint => Error::Unrecoverable,
        other => return other,
    };
    let kind = match &error {
        Error::Io(source) | Error::Storage(LsmError::Io(source)) => source.kind(),
        _ => ErrorKind::InvalidData,
    };
    let located = Located(message(&error, &dir.display().to_string()));
    StoreError::Files(io::Error::new(kind, located).into())
}

/// A complete message. It travels as an I/O error, because [`StoreError`] cannot get another variant.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Located(String);

fn message(error: &Error, place: &str) -> String {
    let store = format!("the store for transactions in {place}");
    let cause = match error {
        Error::Io(source) | Error::Storage(LsmError::Io(source)) => match source.kind() {
            ErrorKind::UnexpectedEof => "a file is cut off",
            ErrorKind::NotFound => "a file is missing",
            _ => return format!("{store} cannot be read or written: {source}"),
        },
        Error::Locked => return format!("{store} is in use by another process"),
        Error::Poisoned => {
            return format!(
                "{store} has stopped after a failed write: check the disk, and restart the member"
            );
        }
        Error::Storage(LsmError::ChecksumMismatch { .. }) => {
            "a checksum does not match in a file under keyspaces/"
        }
        Error::Storage(_) => "a file under keyspaces/ is missing or cannot be decoded",
        Error::JournalRecovery(_) => "a journal (*.jnl) cannot be decoded",
        Error::InvalidVersion(_) => "the file version has unknown contents",
        _ => "a file is missing or cannot be decoded",
    };
    format!("{store} is damaged: {cause}. {REMEDY}")
}
