//! Disk faults that a test injects while it runs.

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
    /// How much of each file has been synced.
    synced: BTreeMap<PathBuf, u64>,
    /// Ranges that a failed sync left in memory only: reads show them, and no later sync writes them.
    dropped: BTreeMap<PathBuf, Vec<Range<u64>>>,
    /// Space that is left; without a limit if `None`.
    free_bytes: Option<u64>,
}

impl Faults {
    /// An empty set of faults.
    pub fn new() -> Faults {
        Faults::default()
    }

    /// The `nth` write from now, from 1, writes `prefix` bytes and fails.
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

    /// Forgets the failures that were planned and did not happen yet.
    pub fn heal(&self) {
        let mut plan = self.0.lock();
        plan.write_failure = None;
        plan.sync_failure = None;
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
    /// bytes dropped by a failed sync become zeros. All later operations fail.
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
        for (path, synced) in &plan.synced {
            let file = File::options().write(true).open(path)?;
            let unsynced = file.metadata()?.len().saturating_sub(*synced);
            let kept = unsynced.min(keep);
            file.set_len(synced + kept)?;
            keep -= kept;
        }
        Ok(())
    }

    /// How many bytes at the end of `file` no sync has covered.
    ///
    /// # Errors
    ///
    /// If the file is not there.
    pub fn unsynced_bytes(&self, file: &Path) -> io::Result<u64> {
        let bytes = file.metadata()?.len();
        let synced = self.0.lock().synced.get(file).copied();
        Ok(bytes.saturating_sub(synced.unwrap_or(bytes)))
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
        let synced = plan.synced.entry(path.to_owned()).or_insert(bytes);
        *synced = bytes.min(*synced);
    }

    pub(super) fn truncated(&self, path: &Path, bytes: u64) {
        let mut plan = self.0.lock();
        if let Some(synced) = plan.synced.get_mut(path) {
            *synced = bytes.min(*synced);
        }
        plan.cover(path, bytes..u64::MAX);
    }

    pub(super) fn deleted(&self, path: &Path) {
        let mut plan = self.0.lock();
        plan.synced.remove(path);
        plan.dropped.remove(path);
    }

    pub(super) fn synced(&self, path: &Path, bytes: u64) {
        self.0.lock().synced.insert(path.to_owned(), bytes);
    }

    /// If the write of `bytes`, of which `growth` are beyond the file's end, is to fail: how much of it reaches the
    /// file, and the error.
    pub(super) fn before_write(
        &self,
        path: &Path,
        bytes: Range<u64>,
        growth: u64,
    ) -> Option<(usize, io::Error)> {
        let mut plan = self.0.lock();
        if plan.without_power {
            return Some((0, DiskError::Io.into_io()));
        }
        plan.writes += 1;
        if let Some((nth, prefix, error)) = plan.write_failure
            && nth == plan.writes
        {
            return Some((prefix, error.into_io()));
        }
        if !plan.take(growth) {
            return Some((0, DiskError::NoSpace.into_io()));
        }
        plan.cover(path, bytes);
        None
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

    /// Before the sync of a file that is `bytes` long.
    pub(super) fn before_sync(&self, path: &Path, bytes: u64) -> io::Result<()> {
        let delay = {
            let mut plan = self.0.lock();
            if plan.without_power {
                return Err(DiskError::Io.into_io());
            }
            plan.syncs += 1;
            if let Some((nth, error)) = plan.sync_failure
                && nth == plan.syncs
            {
                let synced = plan.synced.get(path).copied().unwrap_or(0);
                let dropped = plan.dropped.entry(path.to_owned()).or_default();
                dropped.push(synced..bytes);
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
