//! Disk faults that a test injects while it runs.

use crate::tail::SECTOR_BYTES;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The error that an injected fault returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// `EIO`.
    Io,
    /// `ENOSPC`.
    NoSpace,
}

impl DiskError {
    fn into_io(self) -> io::Error {
        // Linux and the BSDs agree on both numbers.
        io::Error::from_raw_os_error(match self {
            DiskError::Io => 5,
            DiskError::NoSpace => 28,
        })
    }
}

/// The faults of one disk. Clones share them: keep one, give another to
/// [`Disk::faulty`](crate::Disk::faulty).
#[derive(Clone, Debug, Default)]
pub struct Faults(Arc<Mutex<Plan>>);

#[derive(Debug, Default)]
struct Plan {
    writes: u64,
    syncs: u64,
    /// At which write, after how many of its bytes, with which error.
    write_failure: Option<(u64, usize, DiskError)>,
    sync_failure: Option<(u64, DiskError)>,
    sync_delay: Duration,
    without_power: bool,
    /// The attempts to write zeros ahead, which do not count as `writes`.
    zeroings: u64,
    zeroing_failure: Option<DiskError>,
    files: BTreeMap<PathBuf, Durability>,
    /// Ranges that a failed sync left in memory only: reads show them, and no later sync writes them.
    dropped: BTreeMap<PathBuf, Vec<Range<u64>>>,
    /// Space that is left; without a limit if `None`.
    free_bytes: Option<u64>,
}

/// What a power failure can take from one file.
#[derive(Clone, Debug, Default)]
struct Durability {
    /// The records that no sync has covered. All before them are durable, and only zeros follow them.
    unsynced: Range<u64>,
    /// The length of the file at its last sync. Up to here, the disk has zeros in the place of the unsynced records.
    length: u64,
}

impl Durability {
    fn truncate(&mut self, length: u64) {
        self.unsynced = self.unsynced.start.min(length)..self.unsynced.end.min(length);
        self.length = self.length.min(length);
    }
}

/// Where a write of `bytes` to a file of `length` ends if it is interrupted after `prefix` bytes. An append can end anywhere, but a
/// sector is overwritten whole or not at all.
fn interrupted(bytes: &Range<u64>, prefix: u64, length: u64) -> u64 {
    let end = bytes.end.min(bytes.start.saturating_add(prefix));
    match end < bytes.end.min(length) {
        true => bytes.start.max(end - end % SECTOR_BYTES as u64),
        false => end,
    }
}

impl Faults {
    /// An empty set of faults.
    pub fn new() -> Faults {
        Faults::default()
    }

    /// The `nth` write from now, from 1, writes `prefix` bytes and fails. Where it overwrites the zeros that the log has written
    /// ahead, it ends with the last whole sector of that prefix. The writes of those zeros are not counted.
    pub fn fail_write(&self, nth: u64, prefix: usize, error: DiskError) {
        let mut plan = self.0.lock();
        plan.write_failure = Some((plan.writes + nth, prefix, error));
    }

    /// The `nth` sync from now, from 1, fails, as it does on Linux: what it was to write stays readable, also for
    /// the next process, and counts as clean, so that no later sync writes it (Rebello et al., "Can Applications
    /// Recover from fsync Failures?", USENIX ATC 2020). Only writing it again helps.
    pub fn fail_sync(&self, nth: u64, error: DiskError) {
        let mut plan = self.0.lock();
        plan.sync_failure = Some((plan.syncs + nth, error));
    }

    /// All writes of zeros ahead fail from now on.
    #[doc(hidden)]
    pub fn fail_zeroing(&self, error: DiskError) {
        self.0.lock().zeroing_failure = Some(error);
    }

    /// The writes of zeros ahead that were tried so far.
    #[doc(hidden)]
    pub fn zeroings(&self) -> u64 {
        self.0.lock().zeroings
    }

    /// Forgets the failures that were planned and did not happen yet.
    pub fn heal(&self) {
        let mut plan = self.0.lock();
        plan.write_failure = None;
        plan.sync_failure = None;
        plan.zeroing_failure = None;
    }

    /// Every sync from now on takes at least `delay`.
    pub fn delay_syncs(&self, delay: Duration) {
        self.0.lock().sync_delay = delay;
    }

    /// Sets the free space of the disk. Files that grow take from it; without any left, writes fail with `ENOSPC`.
    pub fn set_free_bytes(&self, bytes: u64) {
        self.0.lock().free_bytes = Some(bytes);
    }

    /// Simulates a power failure. Of the unsynced bytes, in file order, the first `keep` stay and the rest are lost;
    /// bytes dropped by a failed sync become zeros. Sectors that had zeros at the last sync are kept whole, or have zeros
    /// again. All later operations fail.
    ///
    /// # Errors
    ///
    /// If a file cannot be shortened.
    pub fn lose_power(&self, mut keep: u64) -> io::Result<()> {
        let mut plan = self.0.lock();
        plan.without_power = true;
        for (path, dropped) in &plan.dropped {
            let file = File::options().write(true).open(path)?;
            for range in dropped {
                let zeros = vec![0; (range.end - range.start) as usize];
                file.write_all_at(&zeros, range.start)?;
            }
        }
        for (path, Durability { unsynced, length }) in &plan.files {
            let file = File::options().write(true).open(path)?;
            let kept = keep.min(file.metadata()?.len().saturating_sub(unsynced.start));
            let end = interrupted(unsynced, kept, *length);
            file.write_all_at(&vec![0; (unsynced.end - end) as usize], end)?;
            file.set_len((unsynced.start + kept).max(*length))?;
            keep -= kept;
        }
        Ok(())
    }

    /// How many bytes at the end of the records in `file` no sync has covered. Zeros may follow them.
    ///
    /// # Errors
    ///
    /// If the file is not there.
    pub fn unsynced_bytes(&self, file: &Path) -> io::Result<u64> {
        file.metadata()?;
        let known = self.0.lock().files.get(file).cloned().unwrap_or_default();
        Ok(known.unsynced.end - known.unsynced.start)
    }

    /// Writes tried so far.
    pub fn writes(&self) -> u64 {
        self.0.lock().writes
    }

    /// Syncs tried so far.
    pub fn syncs(&self) -> u64 {
        self.0.lock().syncs
    }

    /// Flips one bit of a file, as a dying disk does.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written, or is shorter.
    pub fn flip_bit(file: &Path, bit: u64) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(file)?;
        let mut byte = [0];
        file.read_exact_at(&mut byte, bit / 8)?;
        byte[0] ^= 1 << (bit % 8);
        file.write_all_at(&byte, bit / 8)
    }

    /// A file was opened that is so long. What these faults know of it still holds: a new process sees what the
    /// last one has written, on the disk or not.
    pub(super) fn opened(&self, path: &Path, bytes: u64) {
        let mut plan = self.0.lock();
        let file = plan.files.entry(path.to_owned()).or_insert(Durability {
            unsynced: bytes..bytes,
            length: bytes,
        });
        file.truncate(bytes);
    }

    pub(super) fn truncated(&self, path: &Path, bytes: u64) {
        let mut plan = self.0.lock();
        if let Some(file) = plan.files.get_mut(path) {
            file.truncate(bytes);
        }
        plan.cover(path, bytes..u64::MAX);
    }

    pub(super) fn deleted(&self, path: &Path) {
        let mut plan = self.0.lock();
        plan.files.remove(path);
        plan.dropped.remove(path);
    }

    pub(super) fn synced(&self, path: &Path, bytes: u64) {
        if let Some(file) = self.0.lock().files.get_mut(path) {
            (file.unsynced.start, file.length) = (file.unsynced.end, bytes);
        }
    }

    /// If the write of `bytes` to a file of `length` is to fail: how much of it reaches the file, and the error.
    pub(super) fn before_write(
        &self,
        path: &Path,
        bytes: Range<u64>,
        length: u64,
    ) -> Option<(usize, io::Error)> {
        let mut plan = self.0.lock();
        if plan.without_power {
            return Some((0, DiskError::Io.into_io()));
        }
        plan.writes += 1;
        if let Some((nth, prefix, error)) = plan.write_failure
            && nth == plan.writes
        {
            let end = interrupted(&bytes, prefix as u64, length);
            plan.wrote(path, end);
            return Some(((end - bytes.start) as usize, error.into_io()));
        }
        if !plan.take(bytes.end.saturating_sub(length)) {
            return Some((0, DiskError::NoSpace.into_io()));
        }
        plan.wrote(path, bytes.end);
        plan.cover(path, bytes);
        None
    }

    /// Before so many `bytes` of zeros are appended to a file.
    pub(super) fn before_zeroing(&self, bytes: u64) -> io::Result<()> {
        let mut plan = self.0.lock();
        plan.zeroings += 1;
        let failure = (plan.without_power.then_some(DiskError::Io)).or(plan.zeroing_failure);
        let failure = failure.or_else(|| (!plan.take(bytes)).then_some(DiskError::NoSpace));
        failure.map_or(Ok(()), |error| Err(error.into_io()))
    }

    /// Space that is left, if it has a limit.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.0.lock().free_bytes
    }

    /// Takes space for something else than the log's files; false if there is too little.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        self.0.lock().take(bytes)
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        let mut plan = self.0.lock();
        plan.free_bytes = plan.free_bytes.map(|free| free + bytes);
    }

    pub(super) fn before_sync(&self, path: &Path) -> io::Result<()> {
        let delay = {
            let mut plan = self.0.lock();
            if plan.without_power {
                return Err(DiskError::Io.into_io());
            }
            plan.syncs += 1;
            if let Some((nth, error)) = plan.sync_failure
                && nth == plan.syncs
            {
                let unsynced = plan.files.get(path).map(|file| file.unsynced.clone());
                let dropped = plan.dropped.entry(path.to_owned()).or_default();
                dropped.extend(unsynced);
                return Err(error.into_io());
            }
            plan.sync_delay
        };
        // Not under the lock: the test goes on counting and planning while the disk is slow.
        if !delay.is_zero() {
            std::thread::sleep(delay);
        }
        Ok(())
    }
}

impl Plan {
    fn take(&mut self, bytes: u64) -> bool {
        let Some(free) = &mut self.free_bytes else {
            return true;
        };
        let left = free.checked_sub(bytes);
        *free = left.unwrap_or(*free);
        left.is_some()
    }

    /// The records of a file now reach at least to `end`.
    fn wrote(&mut self, path: &Path, end: u64) {
        if let Some(file) = self.files.get_mut(path) {
            file.unsynced.end = file.unsynced.end.max(end);
        }
    }

    /// These bytes of a file were written again, or are gone: the next sync is about them.
    fn cover(&mut self, path: &Path, bytes: Range<u64>) {
        let Some(dropped) = self.dropped.get_mut(path) else {
            return;
        };
        let parts = std::mem::take(dropped).into_iter().flat_map(|range| {
            let before = range.start..range.end.min(bytes.start);
            let after = range.start.max(bytes.end)..range.end;
            [before, after]
        });
        dropped.extend(parts.filter(|range| !range.is_empty()));
    }
}
