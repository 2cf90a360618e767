//! Reads the files of an open fjall database from the disk, to find damage before a read or a restart meets it.

use crate::fjall_files::{START, skip_batch};
use rustix::fs::{Advice, fadvise};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3Default;

/// The bytes that are read between two calls of `pace`.
const PIECE_BYTES: u64 = 1 << 20;

/// Opens a file, and drops its clean pages from the cache, which would hide damage on the disk.
fn open_uncached(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    // The advice is optional for the kernel too.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(file)
}

/// Computes the checksum that fjall records for a whole table. Calls `pace` before each MiB.
///
/// # Errors
///
/// If the file cannot be read, or `pace` fails.
pub fn table_checksum(path: &Path, pace: &dyn Fn() -> io::Result<()>) -> io::Result<u128> {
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

/// Returns the offset of the first batch of a journal that is not intact, which includes one that is being written. A batch
/// may be at most `batch_bytes_max` long. Calls `pace` before each MiB.
///
/// # Errors
///
/// If the file cannot be read, or `pace` fails.
pub fn first_damaged_batch(
    path: &Path,
    batch_bytes_max: usize,
    pace: &dyn Fn() -> io::Result<()>,
) -> io::Result<Option<u64>> {
    let (file, mut offset, mut window) = (open_uncached(path)?, 0, Vec::new());
    loop {
        pace()?;
        let is_at_end = (&file).take(PIECE_BYTES).read_to_end(&mut window)? == 0;
        while let Some(rest) = skip_batch(&window) {
            let length = window.len() - rest.len();
            window.drain(..length);
            offset += length as u64;
        }
        match window.first() {
            Some(&START) if !is_at_end && window.len() <= batch_bytes_max => {}
            None if !is_at_end => {}
            // The unwritten part of a journal consists of zeros.
            _ => return Ok(window.iter().any(|byte| *byte != 0).then_some(offset)),
        }
    }
}
