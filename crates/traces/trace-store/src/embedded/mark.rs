//! The store's high-water mark (the last block written), in a file of its own.
//!
//! The tree does not detect a truncated journal or a keyspace without its files: it would open, and the traces would be
//! lost silently.
//!
//! The file is written after each put, and synced with the next expiry, which a collector runs every second. A sync in each put
//! would double the store's syncs. So after a power failure it may name an earlier block than the last one, never one that is not
//! there, and damage to the later puts passes for a torn write. A damaged file is ignored.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fjall::Keyspace;
use quorate_process::disk::sync_dir;
use quorate_storage::is_unreadable;
use xxhash_rust::xxh3::xxh3_64;

use super::block;
use super::damage::MARKS_MAX;
use super::head::Head;
use super::partition::Partition;
use super::reader::{Part, Reader};
use crate::StoreError;

pub(super) const FILE: &str = "last-block";

/// The number of a partition (4 bytes) and of a block in it, the seconds since 1970, and a checksum (8 bytes each), all
/// little-endian. Releases up to 0.4 write only the first two.
const BYTES: usize = 28;
const CHECKED_BYTES: usize = 20;

/// The contents of the file.
pub(super) struct Last {
    partition: u32,
    pub(super) block: u64,
    written: SystemTime,
}

/// `None` for a new store, one of release 0.1, or a damaged file.
pub(super) fn read(dir: &Path) -> io::Result<Option<Last>> {
    let bytes = match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound || is_unreadable(&error) => {
            return Ok(None);
        }
        bytes => bytes?,
    };
    let word = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let written = match (word(12), word(CHECKED_BYTES)) {
        (None, _) => fs::metadata(dir.join(FILE))?.modified()?,
        (Some(secs), Some(checksum)) if checksum == xxh3_64(&bytes[..CHECKED_BYTES]) => {
            UNIX_EPOCH + Duration::from_secs(secs)
        }
        _ => return Ok(None),
    };
    let partition = bytes.first_chunk().copied().map(u32::from_le_bytes);
    Ok(partition.zip(word(4)).map(|(partition, block)| Last {
        partition,
        block,
        written,
    }))
}

/// The file with the last block that was stored.
pub(super) struct Mark {
    dir: PathBuf,
    file: Option<File>,
    written: SystemTime,
    is_synced: bool,
    is_name_synced: bool,
}

impl Mark {
    /// Opens the file in `dir`, and refuses `partitions`, oldest first, or `heads` that lack its block.
    pub(super) fn open(
        dir: &Path,
        partitions: &[Partition],
        heads: &Keyspace,
    ) -> Result<Mark, StoreError> {
        let last = read(dir)?;
        if let Some(last) = &last {
            check(partitions, heads, last)?;
        }
        // A power failure soon after the first put leaves no contents.
        let is_damaged = || fs::metadata(dir.join(FILE)).is_ok_and(|file| file.len() > 0);
        let written = match last {
            Some(last) => last.written,
            None if is_damaged() => SystemTime::now(),
            None => UNIX_EPOCH,
        };
        Ok(Mark {
            dir: dir.to_owned(),
            file: None,
            written,
            // The previous process may have ended before its sync.
            is_synced: false,
            is_name_synced: false,
        })
    }

    /// The time of the last put; an earlier one after a power failure, and a later one after damage.
    pub(super) fn written(&self) -> SystemTime {
        self.written
    }

    /// A put is durable whose last block is `block`. Without space for the file there is none.
    pub(super) fn set(&mut self, partition: u32, block: u64) {
        if self.file.is_none() {
            let mut options = File::options();
            let options = options.write(true).create(true).truncate(false);
            self.file = options.open(self.dir.join(FILE)).ok();
        }
        self.written = SystemTime::now();
        let since_1970 = self.written.duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut bytes = [0; BYTES];
        bytes[..4].copy_from_slice(&partition.to_le_bytes());
        bytes[4..12].copy_from_slice(&block.to_le_bytes());
        bytes[12..CHECKED_BYTES].copy_from_slice(&(since_1970.as_secs() + 1).to_le_bytes());
        let checksum = xxh3_64(&bytes[..CHECKED_BYTES]);
        bytes[CHECKED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
        let written = self.file.as_ref().map(|file| file.write_all_at(&bytes, 0));
        self.is_synced = false;
        if let Some(Err(error)) = written {
            self.file = None;
            // The kernel reads a sector to overwrite a part of it, so a file with a bad one must be replaced.
            if is_unreadable(&error) && fs::read(self.dir.join(FILE)).is_err() {
                self.is_name_synced &= fs::remove_file(self.dir.join(FILE)).is_err();
            }
        }
    }

    /// Makes the file durable if it has changed. A failure is ignored, because the file only helps to detect damage.
    pub(super) fn sync(&mut self) {
        if !std::mem::replace(&mut self.is_synced, true)
            && let Ok(file) = File::open(self.dir.join(FILE))
            && file.sync_data().is_ok()
            && !self.is_name_synced
        {
            self.is_name_synced = sync_dir(&self.dir).is_ok();
        }
    }
}

/// Whether the heads lack a trace of `block`. Each keyspace is flushed on its own, so a partition can outlast a cut journal that
/// had its heads. Other damage is left to the reads, which report it.
fn lacks_head(partition: &Partition, heads: &Keyspace, block: u64) -> bool {
    let lacks = || {
        let table = Reader::default().read_once(&partition.keyspace, Part::Rows { block });
        let trace = block::rows(&table.ok()?).ok()?.last()?.trace_id().ok()?;
        let revisions = match heads.get(trace.bytes()).ok()? {
            Some(bytes) => Head::decode(&bytes).ok()?.revisions,
            None => Vec::new(),
        };
        let losses = partition.losses.read();
        let was_cut_out = losses.named.contains_key(&trace) || losses.named.len() >= MARKS_MAX;
        Some(!was_cut_out && revisions.iter().all(|it| it.block < block))
    };
    lacks() == Some(true)
}

fn check(partitions: &[Partition], heads: &Keyspace, last: &Last) -> Result<(), StoreError> {
    let (number, block) = (last.partition, last.block);
    let is_there = match partitions
        .iter()
        .find(|partition| partition.number >= number)
    {
        Some(partition) if partition.number == number => {
            partition.last_block() >= block && !lacks_head(partition, heads, block)
        }
        // Partitions expire from the oldest on.
        newer => newer.is_some(),
    };
    if is_there {
        return Ok(());
    }
    Err(StoreError::damaged(
        "it lacks traces that were stored last, because a file was cut off or removed",
    ))
}
