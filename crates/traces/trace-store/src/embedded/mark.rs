//! The store's high-water mark (the last block written), in a file of its own.
//!
//! The tree does not detect a truncated journal or a keyspace without its files: it would open, and the traces would be
//! lost silently.
//!
//! The file is written after each put and never synced. After a power failure it may name an earlier block than the last
//! one, never one that is not there.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::partition::Partition;
use crate::StoreError;

const FILE: &str = "last-block";

/// The number of a partition (4 bytes) and of a block in it (8 bytes), both little-endian.
const BYTES: usize = 12;

/// The file with the last block that was stored.
pub(super) struct Mark {
    dir: PathBuf,
    file: Option<File>,
}

impl Mark {
    /// Opens the file in `dir`, and refuses `partitions`, oldest first, that lack its block.
    pub(super) fn open(dir: &Path, partitions: &[Partition]) -> Result<Mark, StoreError> {
        let file = match File::options().read(true).write(true).open(dir.join(FILE)) {
            Ok(file) => Some(file),
            // A new store, or one of release 0.1.
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let mut bytes = [0; BYTES];
        let is_read = file
            .as_ref()
            .is_some_and(|file| file.read_exact_at(&mut bytes, 0).is_ok());
        if is_read {
            let [partition @ .., _, _, _, _, _, _, _, _] = bytes;
            let [_, _, _, _, block @ ..] = bytes;
            check(
                dir,
                partitions,
                u32::from_le_bytes(partition),
                u64::from_le_bytes(block),
            )?;
        }
        let dir = dir.to_owned();
        Ok(Mark { dir, file })
    }

    /// A put is durable whose last block is `block`. Without space for the file there is none.
    pub(super) fn set(&mut self, partition: u32, block: u64) {
        if self.file.is_none() {
            self.file = File::create(self.dir.join(FILE)).ok();
        }
        let mut bytes = [0; BYTES];
        bytes[..4].copy_from_slice(&partition.to_le_bytes());
        bytes[4..].copy_from_slice(&block.to_le_bytes());
        let written = self.file.as_ref().map(|file| file.write_all_at(&bytes, 0));
        if let Some(Err(_)) = written {
            self.file = None;
        }
    }
}

fn check(dir: &Path, partitions: &[Partition], number: u32, block: u64) -> Result<(), StoreError> {
    let is_there = match partitions
        .iter()
        .find(|partition| partition.number >= number)
    {
        Some(partition) if partition.number == number => partition.last_block() >= block,
        // Partitions expire from the oldest on.
        newer => newer.is_some(),
    };
    if is_there {
        return Ok(());
    }
    Err(StoreError::damaged(format!(
        "{} lacks traces that were stored last: a file was cut off or removed; restore it, or move the directory away \
         to begin with an empty store",
        dir.display()
    )))
}
