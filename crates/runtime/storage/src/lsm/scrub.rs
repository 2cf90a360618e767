//! Reads the files of an open database from the disk, to find damage before a read or a restart meets it.

use super::directory::journals;
use super::formats::{CURRENT, is_list_intact};
use super::journal::{START, intact_bytes};
use crate::survey::is_unreadable;
use fjall::{AbstractTree, Keyspace};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use xxhash_rust::xxh3::Xxh3Default;

/// The bytes that are read between two calls of a [`Pace`].
const PIECE_BYTES: u64 = 1 << 20;

/// A journal is damaged if a batch seems to be longer than this.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// Is called before each MiB that a scrub reads, and may pause. An error ends the scrub.
pub type Pace<'a> = &'a dyn Fn() -> io::Result<()>;

/// Reads the tables of `keyspaces`, their lists, and the journals of their database in `dir`. Returns the first damaged file
/// with the cause. Files of separated values are not read, because each value has a checksum of its own.
///
/// `journal_writes` must count the beginnings and ends of the store's commits, so that it is odd while a batch is incomplete.
///
/// # Errors
///
/// If `pace` fails, or a read fails for another reason than damage.
pub fn scrub(
    dir: &Path,
    keyspaces: &[Keyspace],
    journal_writes: &AtomicU64,
    pace: Pace<'_>,
) -> io::Result<Option<(PathBuf, io::Error)>> {
    let check_all = || {
        for keyspace in keyspaces {
            let current = keyspace.path().join(CURRENT);
            check_list(keyspace.path()).map_err(|error| (current, error))?;
            // A version keeps a compaction from deleting its tables.
            for table in keyspace.tree.current_version().iter_tables() {
                let checked = file_checksum(&table.path, pace)
                    .and_then(|sum| require_match(sum == table.checksum().into_u128()));
                checked.map_err(|error| (table.path.to_path_buf(), error))?;
            }
        }
        for (_, path) in journals(dir).map_err(|error| (dir.to_owned(), error))? {
            check_journal(&path, journal_writes, pace).map_err(|error| (path, error))?;
        }
        Ok::<(), (PathBuf, io::Error)>(())
    };
    let Err((file, error)) = check_all() else {
        return Ok(None);
    };
    use ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    match matches!(error.kind(), InvalidData | NotFound | UnexpectedEof) || is_unreadable(&error) {
        true => Ok(Some((file, error))),
        false => Err(error),
    }
}

fn require_match(is_equal: bool) -> io::Result<()> {
    let mismatch = || io::Error::new(ErrorKind::InvalidData, "its checksum does not match");
    is_equal.then_some(()).ok_or_else(mismatch)
}

fn check_list(keyspace: &Path) -> io::Result<()> {
    let current = keyspace.join(CURRENT);
    let before = fs::read(&current)?;
    match is_list_intact(keyspace) {
        // A flush or a compaction has replaced the list meanwhile.
        Err(_) if fs::read(&current)? != before => Ok(()),
        is_intact => require_match(is_intact?),
    }
}

fn check_journal(path: &Path, writes: &AtomicU64, pace: Pace<'_>) -> io::Result<()> {
    let before = writes.load(Ordering::SeqCst);
    let found = first_damaged_batch(path, pace);
    let is_quiet = before.is_multiple_of(2) && before == writes.load(Ordering::SeqCst);
    match found {
        // fjall deletes a journal once the tables have its batches.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(Some(offset)) if is_quiet => Err(io::Error::new(
            ErrorKind::InvalidData,
            format!("the batch at offset {offset} does not match its checksum"),
        )),
        found => found.map(drop),
    }
}

/// Opens a file, and drops its clean pages from the cache, which would hide damage on the disk.
fn open_uncached(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    quorate_process::disk::drop_cache(&file);
    Ok(file)
}

/// Computes the checksum that fjall records for a whole table or list.
pub(super) fn file_checksum(path: &Path, pace: Pace<'_>) -> io::Result<u128> {
    let (file, mut hasher, mut piece) = (open_uncached(path)?, Xxh3Default::new(), Vec::new());
    loop {
        pace()?;
        piece.clear();
        let read = (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
        hasher.update(&piece);
        if (read as u64) < PIECE_BYTES {
            return Ok(hasher.digest128());
        }
    }
}

/// Returns the offset of the first batch of a journal that is not intact, which includes one that is being written.
fn first_damaged_batch(path: &Path, pace: Pace<'_>) -> io::Result<Option<u64>> {
    let (file, mut offset, mut window) = (open_uncached(path)?, 0, Vec::new());
    loop {
        pace()?;
        let is_at_end = (&file).take(PIECE_BYTES).read_to_end(&mut window)? == 0;
        let length = intact_bytes(&window);
        window.drain(..length);
        offset += length as u64;
        match window.first() {
            Some(&START) if !is_at_end && window.len() <= BATCH_BYTES_MAX => {}
            None if !is_at_end => {}
            // The unwritten part of a journal consists of zeros.
            _ => return Ok(window.iter().any(|byte| *byte != 0).then_some(offset)),
        }
    }
}
