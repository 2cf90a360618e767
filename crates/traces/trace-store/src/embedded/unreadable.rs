//! Tells a bad sector or a missing file, which is damage, from a disk that fails as a whole.
//!
//! Damage is cut out of the store for good, whereas a disk or a directory may come back. So a failed read counts as damage only
//! if another file can be read from the disk, and the same read then fails again. Errors of the process, such as a lack of
//! file descriptors, never count.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use fjall::{Keyspace, UserValue};
use quorate_storage::{is_unreadable, read_leniently, table_checksum};

use super::{files, journals, mark};
use crate::StoreError;

/// Whether one of the small files of the tree in `dir` can be read, past the page cache.
fn disk_works(dir: &Path) -> bool {
    let can_read = |name: &&str| table_checksum(&dir.join(name), &|| Ok(())).is_ok();
    let names = [journals::CREATED, mark::FILE, "keyspaces/0/current"];
    names.iter().any(can_read)
}

fn may_be_damage(error: &io::Error) -> bool {
    is_unreadable(error) || error.kind() == ErrorKind::NotFound
}

/// Runs a `read` of `keyspace`, and reports a bad sector or a missing file as damage. `read` must not write.
pub(super) fn checked<T>(
    keyspace: &Keyspace,
    read: impl Fn() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    // The path of a keyspace is `keyspaces/ID` in the tree's directory.
    let disk_works = || keyspace.path().ancestors().nth(2).is_some_and(disk_works);
    match read() {
        Err(StoreError::Io { source }) if may_be_damage(&source) && disk_works() => match read() {
            Err(StoreError::Io { source }) if may_be_damage(&source) && disk_works() => {
                Err(StoreError::unreadable_in_tree(&source))
            }
            second => second,
        },
        first => first,
    }
}

/// A [`checked`] lookup.
pub(super) fn get(keyspace: &Keyspace, key: &[u8]) -> Result<Option<UserValue>, StoreError> {
    checked(keyspace, || Ok(keyspace.get(key)?))
}

/// A [`checked`] lookup that does not read a file of values.
pub(super) fn contains(keyspace: &Keyspace, key: &[u8]) -> Result<bool, StoreError> {
    checked(keyspace, || Ok(keyspace.contains_key(key)?))
}

/// Turns the `error` of opening the tree in `dir` into damage, if a file has a bad sector. Opening also writes, so the error
/// alone does not show that.
pub(super) fn explain(dir: &Path, error: StoreError) -> StoreError {
    match &error {
        StoreError::Io { source } if is_unreadable(source) && disk_works(dir) => {
            match first_bad_file(dir).filter(|_| disk_works(dir)) {
                Some(file) => StoreError::damaged(format!(
                    "a sector of {} cannot be read: {source}",
                    file.display()
                )),
                None => error,
            }
        }
        _ => error,
    }
}

fn first_bad_file(dir: &Path) -> Option<PathBuf> {
    let is_bad = |file: &Path| table_checksum(file, &|| Ok(())).is_err_and(|it| is_unreadable(&it));
    let mut paths = files::list(dir).ok()?.into_iter();
    paths.find_map(|path| match path.is_dir() {
        true => first_bad_file(&path),
        false => is_bad(&path).then_some(path),
    })
}

/// Reads a `file` of the closed tree in `dir` with `read`. If it has bad sectors, returns the whole file with invalid bytes in
/// their place. Errors name the file.
pub(super) fn salvage(
    dir: &Path,
    file: &Path,
    read: fn(&Path) -> io::Result<Vec<u8>>,
) -> io::Result<Bytes> {
    let error = match read(file) {
        Ok(bytes) => return Ok(bytes.into()),
        Err(error) => error,
    };
    if !is_unreadable(&error) || !disk_works(dir) {
        return Err(with_path(&error, file));
    }
    let bytes = match read_leniently(file) {
        // The file cannot even be opened.
        Err(error) if is_unreadable(&error) => Bytes::new(),
        other => other.map_err(|error| with_path(&error, file))?,
    };
    if !disk_works(dir) {
        return Err(with_path(&error, file));
    }
    tracing::error!(file = %file.display(), %error, "the rebuild skips sectors that cannot be read");
    Ok(bytes)
}

pub(super) fn with_path(error: &io::Error, file: &Path) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", file.display()))
}
