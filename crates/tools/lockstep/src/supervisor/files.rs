//! The calls that change files and directories, and the faults of a host's storage device.

use super::calls::{Action, Call, fail};
use super::descriptors::Descriptor;
use super::disk::Place;
use super::world::{Wait, World};
use super::{MICROSECOND, Result, Time};
use nix::libc;
use rustix::fs::{FileType, OFlags, SeekFrom, Stat, seek, tell};
use std::fs::{self, File};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The time of a sync on a healthy disk.
const SYNC_TIME: Range<Time> = 200 * MICROSECOND..2_000 * MICROSECOND;

const BLOCK_BYTES: u64 = 4096;

/// The size and the free space of a disk without a limit.
const DISK_BYTES: u64 = 1 << 36;

/// A program's open file or directory on the simulated disk.
pub(super) struct OpenFile {
    file: File,
    inode: u64,
    is_directory: bool,
    flags: OFlags,
}

impl OpenFile {
    pub(super) fn new(fd: OwnedFd, stat: &Stat, flags: OFlags) -> Self {
        OpenFile {
            file: fd.into(),
            inode: stat.st_ino,
            is_directory: FileType::from_raw_mode(stat.st_mode) == FileType::Directory,
            flags,
        }
    }

    fn path(&self) -> PathBuf {
        format!("/proc/thread-self/fd/{}", self.file.as_raw_fd()).into()
    }

    fn is_writable(&self) -> bool {
        self.flags.intersects(OFlags::WRONLY | OFlags::RDWR)
    }

    /// The space that a write to `range` would allocate.
    fn missing_bytes(&self, range: Range<u64>) -> Result<u64> {
        let file = File::open(self.path())?;
        let hole = seek(&file, SeekFrom::Hole(range.start)).unwrap_or(range.start);
        let blocks = |offset: u64| offset.div_ceil(BLOCK_BYTES);
        Ok(blocks(range.end).saturating_sub(blocks(hole)) * BLOCK_BYTES)
    }
}

#[derive(Default)]
pub(super) struct Device {
    pub(super) sync_delay: Time,
    pub(super) fails_write: bool,
    pub(super) fails_sync: bool,
    pub(super) calls_until_power_failure: Option<u32>,
    pub(super) syncs: u64,
    free_bytes: Option<u64>,
    size_bytes: u64,
}

impl Device {
    pub(super) fn limit(&mut self, free_bytes: Option<u64>) {
        self.free_bytes = free_bytes;
        self.size_bytes = self.size_bytes.max(free_bytes.unwrap_or(0)).max(1 << 26);
    }

    pub(super) fn release(&mut self, bytes: u64) {
        self.free_bytes = self.free_bytes.map(|free| free + bytes);
    }

    /// Takes the space for a write, unless the disk is too full.
    fn take(&mut self, file: &OpenFile, range: Range<u64>) -> Result<bool> {
        let Some(free) = self.free_bytes else {
            return Ok(true);
        };
        let left = free.checked_sub(file.missing_bytes(range)?);
        self.free_bytes = left.or(Some(free));
        Ok(left.is_some())
    }
}

impl World<'_> {
    /// Counts a call that changes the disk. Returns false if the power has failed, and the thread has ended.
    fn survives(&mut self) -> Result<bool> {
        match &mut self.host().device.calls_until_power_failure {
            Some(0) => self.lose_power(self.host_number())?,
            Some(calls) => *calls -= 1,
            None => {}
        }
        Ok(!self.thread().has_ended)
    }

    /// The directory entry that a path of the current process names, if it is on the simulated disk.
    fn place(&mut self, directory: u64, path: u64) -> Option<Place> {
        let (path, thread) = (self.memory().path(path), self.thread().real_id);
        let base = match directory as i32 {
            libc::AT_FDCWD => format!("/proc/{thread}/cwd"),
            fd => format!("/proc/{thread}/fd/{fd}"),
        };
        path.file_name()?;
        self.disk.place(&Path::new(&base).join(path))
    }

    fn file(&mut self, fd: i32) -> Result<Option<std::rc::Rc<OpenFile>>> {
        match self.descriptor(fd)? {
            Descriptor::File(file) => Ok(Some(file)),
            _ => Ok(None),
        }
    }

    pub(super) fn open(
        &mut self,
        call: &Call,
        dir: u64,
        index: usize,
        flags: i32,
    ) -> Result<Action> {
        if flags & (libc::O_CREAT | libc::O_TRUNC) == 0 {
            return self.system_file(call, index);
        }
        let path = call.entry.arguments[index];
        let Some(place) = self.place(dir, path) else {
            return Ok(Action::Pass);
        };
        match place.path().metadata() {
            Err(_) => self.create(call, dir, path),
            Ok(old) if old.is_file() && flags & (libc::O_TRUNC | libc::O_EXCL) == libc::O_TRUNC => {
                self.resize(&place.path(), 0, || call.execute())
            }
            Ok(_) => Ok(Action::Pass),
        }
    }

    pub(super) fn create(&mut self, call: &Call, directory: u64, path: u64) -> Result<Action> {
        let place = self.place(directory, path);
        let Some(place) = place.filter(|it| it.path().symlink_metadata().is_err()) else {
            return Ok(Action::Pass);
        };
        if !self.survives()? {
            return Ok(Action::Pass);
        }
        let result = call.execute()?;
        if result >= 0 {
            self.disk.created(place, self.host_number(), self.now);
        }
        Ok(Action::Return(result))
    }

    pub(super) fn remove(&mut self, directory: u64, path: u64, is_dir: bool) -> Result<Action> {
        let Some(place) = self.place(directory, path) else {
            return Ok(Action::Pass);
        };
        let is_empty = || {
            place
                .path()
                .read_dir()
                .is_ok_and(|mut it| it.next().is_none())
        };
        let entry = place.path().symlink_metadata();
        // The kernel gives the right error for a call that cannot succeed.
        if !entry.is_ok_and(|it| it.is_dir() == is_dir && (!is_dir || is_empty()))
            || !self.survives()?
        {
            return Ok(Action::Pass);
        }
        let bytes = place.allocated_bytes();
        if self
            .disk
            .remove(place, self.host_number(), self.now)
            .is_err()
        {
            return Ok(Action::Pass);
        }
        self.host().device.release(bytes);
        Ok(Action::Return(0))
    }

    pub(super) fn rename(&mut self, call: &Call, [a, from, b, to]: [u64; 4]) -> Result<Action> {
        let (Some(from), Some(to)) = (self.place(a, from), self.place(b, to)) else {
            return Ok(Action::Pass);
        };
        if from == to || !self.survives()? {
            return Ok(Action::Pass);
        }
        let (bytes, replaced) = (to.allocated_bytes(), self.disk.keep(&to));
        let result = call.execute()?;
        if result == 0 {
            (self.disk).renamed(from, to, replaced, self.host_number(), self.now);
            self.host().device.release(bytes);
        }
        Ok(Action::Return(result))
    }

    pub(super) fn write_file(&mut self, call: &Call, file: &OpenFile) -> Result<Action> {
        let is_synced = file.flags.bits() as i32 & libc::O_DSYNC != 0;
        // A power failure must not take the log that explains it.
        let is_log = matches!(call.entry.arguments[0], 1 | 2) && !is_synced;
        if is_log || !file.is_writable() || !self.survives()? {
            return Ok(Action::Pass);
        }
        let ([_, buffer, count, offset, ..], number) = (call.entry.arguments, call.entry.number);
        let length = match number {
            libc::SYS_writev | libc::SYS_pwritev => {
                let lengths = (0..count).map(|index| self.memory().word(buffer + 16 * index + 8));
                lengths.sum::<Result<u64>>()?
            }
            _ => count,
        };
        let offset = match number {
            _ if file.flags.contains(OFlags::APPEND) => file.file.metadata()?.len(),
            libc::SYS_pwrite64 | libc::SYS_pwritev => offset,
            _ => tell(&file.file)?,
        };
        let (range, device) = (
            offset..offset.saturating_add(length),
            &mut self.host().device,
        );
        if std::mem::take(&mut device.fails_write) {
            return fail(libc::EIO);
        }
        if !device.take(file, range.clone())? {
            return fail(libc::ENOSPC);
        }
        let (host, now) = (self.host_number(), self.now);
        (self.disk).before_write(file.inode, &file.path(), range, host, now)?;
        if is_synced {
            self.disk.sync(file.inode, u64::MAX);
        }
        Ok(Action::Pass)
    }

    pub(super) fn truncate(&mut self, call: &Call, fd: i32, size: u64) -> Result<Action> {
        match self.file(fd)?.filter(|file| file.is_writable()) {
            Some(file) => self.resize(&file.path(), size, || call.execute()),
            None => Ok(Action::Pass),
        }
    }

    /// `execute` changes the size and returns the call's result.
    fn resize(
        &mut self,
        path: &Path,
        size: u64,
        execute: impl FnOnce() -> Result<i64>,
    ) -> Result<Action> {
        if !self.survives()? {
            return Ok(Action::Pass);
        }
        let (result, freed) =
            (self.disk).resize(path, size, self.host_number(), self.now, execute)?;
        self.host().device.release(freed);
        Ok(Action::Return(result))
    }

    /// `fallocate`. Without a limit on the disk, the file stays sparse, which saves memory and time.
    pub(super) fn allocate(
        &mut self,
        fd: i32,
        mode: i32,
        offset: u64,
        length: u64,
    ) -> Result<Action> {
        let Some(file) = self.file(fd)?.filter(|file| file.is_writable()) else {
            return Ok(Action::Pass);
        };
        if mode & !libc::FALLOC_FL_KEEP_SIZE != 0 {
            return fail(libc::EOPNOTSUPP);
        }
        let (end, size) = (offset.saturating_add(length), file.file.metadata()?.len());
        if !self.host().device.take(&file, offset..end)? {
            return fail(libc::ENOSPC);
        }
        if mode == 0 && end > size {
            self.resize(&file.path(), end, || {
                Ok(file.file.set_len(end).map(|()| 0)?)
            })?;
            if self.thread().has_ended {
                return Ok(Action::Pass);
            }
            if self.host().device.free_bytes.is_some() {
                let zeros = vec![0; (end - size) as usize];
                file.file.write_all_at(&zeros, size)?;
            }
        }
        Ok(Action::Return(0))
    }

    /// A sync takes time, and covers only the changes that were made before it began.
    pub(super) fn sync(&mut self, call: &mut Call) -> Result<Action> {
        let Some(file) = self.file(call.entry.arguments[0] as i32)? else {
            return Ok(Action::Return(0));
        };
        if call.sync.is_none() && !self.survives()? {
            return Ok(Action::Pass);
        }
        let begin = || (self.now + self.dice.u64(SYNC_TIME), self.disk.last_change());
        let (healthy_end, covered) = *call.sync.get_or_insert_with(begin);
        let end = healthy_end + self.host().device.sync_delay;
        if self.now < end {
            return Ok(Action::Wait(Wait::Time, end));
        }
        let Some(name) = self.disk.sync_name(file.inode, &file.path()) else {
            return Ok(Action::Return(0));
        };
        if !file.is_directory && std::mem::take(&mut self.host().device.fails_sync) {
            self.disk.fail_sync(file.inode)?;
            return fail(libc::EIO);
        }
        if self.simulation.ignored_sync.as_ref() != Some(&name) {
            self.disk.sync(file.inode, covered);
            // fjall 3.1 relies on the sync of a new blob file to make its name durable, as it does on ext4, XFS and btrfs.
            if name.starts_with("file blobs/")
                && let path = fs::read_link(file.path())?
                && path.iter().nth_back(3) == Some("keyspaces".as_ref())
            {
                let directory = path.with_file_name(".").metadata()?;
                self.disk.sync(directory.ino(), covered);
            }
        }
        *self.report.syncs.entry(name).or_default() += 1;
        self.host().device.syncs += 1;
        Ok(Action::Return(0))
    }

    pub(super) fn free_space(&mut self, call: &Call) -> Result<Action> {
        let (result, output) = (call.execute()?, call.entry.arguments[1]);
        let device = &self.host().device;
        let (size, free) = match device.free_bytes {
            Some(free) => (device.size_bytes.max(free), free),
            None => (DISK_BYTES, DISK_BYTES),
        };
        let [size, free] = [size, free].map(|bytes| bytes / BLOCK_BYTES);
        // The fields of `statfs` from the block size to the number of free inodes.
        let fields = [BLOCK_BYTES, size, free, free, 1 << 20, 1 << 20];
        self.fill(if result == 0 { output + 8 } else { 0 }, &fields, result)
    }
}
