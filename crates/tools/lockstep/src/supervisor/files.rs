//! The calls that use files and directories, under the faults of the host's storage device.

use super::calls::{Action, Call, fail};
use super::descriptors::Descriptor;
use super::device::BLOCK_BYTES;
use super::disk::Place;
use super::world::{Wait, World};
use super::{MICROSECOND, NEVER, Result, Time};
use nix::libc;
use rustix::fs::{FileType, OFlags, SeekFrom, Stat, seek, tell};
use std::fs::{self, File};
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The time of a sync on a healthy disk.
const SYNC_TIME: Range<Time> = 200 * MICROSECOND..2_000 * MICROSECOND;

/// The type that `statfs` reports, which is that of ext4. Programs must not behave differently because the files are on a tmpfs.
const FILE_SYSTEM: u64 = 0xef53;

/// The calls that read or change the file of their first argument.
#[rustfmt::skip]
const DESCRIPTOR_CALLS: [i64; 12] = [
    libc::SYS_read, libc::SYS_readv, libc::SYS_pread64, libc::SYS_preadv, libc::SYS_write, libc::SYS_writev, libc::SYS_pwrite64,
    libc::SYS_pwritev, libc::SYS_ftruncate, libc::SYS_fallocate, libc::SYS_fsync, libc::SYS_fdatasync,
];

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

    /// The part of `range` for which `free_bytes` suffice, and the space that a write to that part allocates.
    fn fit(&self, range: Range<u64>, free_bytes: u64) -> Result<(Range<u64>, u64)> {
        let file = File::open(self.path())?;
        let hole = seek(&file, SeekFrom::Hole(range.start)).unwrap_or(range.start);
        let blocks = |offset: u64| offset.div_ceil(BLOCK_BYTES);
        let limit = (blocks(hole) + free_bytes / BLOCK_BYTES).saturating_mul(BLOCK_BYTES);
        let end = range.end.min(limit);
        let bytes = blocks(end).saturating_sub(blocks(hole)) * BLOCK_BYTES;
        Ok((range.start..end, bytes))
    }

    /// Makes the holes in `range` occupy space, so that cutting them off returns it.
    fn fill_holes(&self, mut range: Range<u64>) -> Result<()> {
        let file = File::open(self.path())?;
        while let Ok(hole) = seek(&file, SeekFrom::Hole(range.start))
            && hole < range.end
        {
            let data = seek(&file, SeekFrom::Data(hole)).unwrap_or(range.end);
            range.start = data.min(range.end);
            let zeros = vec![0; (range.start - hole) as usize];
            self.file.write_all_at(&zeros, hole)?;
        }
        Ok(())
    }

    /// Whether this is a program's log. No fault of the disk hits that, because it must explain the fault.
    fn is_log(&self, call: &Call) -> bool {
        matches!(call.entry.arguments[0], 1 | 2) && !self.is_synchronous()
    }

    fn is_synchronous(&self) -> bool {
        self.flags.bits() as i32 & libc::O_DSYNC != 0
    }
}

fn is_vectored(call: &Call) -> bool {
    let calls = [
        libc::SYS_readv,
        libc::SYS_preadv,
        libc::SYS_writev,
        libc::SYS_pwritev,
    ];
    calls.contains(&call.entry.number)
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

    /// Whether the call reads or changes the simulated disk, and so waits while that is stalled.
    pub(super) fn needs_disk(&mut self, call: &Call) -> Result<bool> {
        use libc::*;
        let ([a, b, c, d, ..], here) = (call.entry.arguments, AT_FDCWD as u64);
        let changes = |flags: u64| flags as i32 & (O_CREAT | O_TRUNC) != 0;
        let (directory, path) = match call.entry.number {
            libc::SYS_open if changes(b) => (here, a),
            libc::SYS_openat if changes(c) => (a, b),
            libc::SYS_linkat => (c, d),
            libc::SYS_link => (here, b),
            it if [SYS_creat, SYS_mkdir, SYS_unlink, SYS_rmdir, SYS_rename].contains(&it) => {
                (here, a)
            }
            it if [SYS_mkdirat, SYS_unlinkat, SYS_renameat, SYS_renameat2].contains(&it) => (a, b),
            it if DESCRIPTOR_CALLS.contains(&it) => {
                return Ok(self.file(a as i32)?.is_some_and(|file| !file.is_log(call)));
            }
            _ => return Ok(false),
        };
        Ok(self.place(directory, path).is_some())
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
        if self.host().device.is_full() {
            return fail(libc::ENOSPC);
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

    /// The bytes of the file that a read or a write names.
    fn range(&self, call: &Call, file: &OpenFile, appends: bool) -> Result<Range<u64>> {
        let [_, buffer, count, offset, ..] = call.entry.arguments;
        let length = match is_vectored(call) {
            true => {
                let lengths = (0..count).map(|index| self.memory().word(buffer + 16 * index + 8));
                lengths.sum::<Result<u64>>()?
            }
            false => count,
        };
        let offset = match call.entry.number {
            _ if appends => file.file.metadata()?.len(),
            libc::SYS_pread64 | libc::SYS_preadv | libc::SYS_pwrite64 | libc::SYS_pwritev => offset,
            _ => tell(&file.file)?,
        };
        Ok(offset..offset.saturating_add(length))
    }

    /// Executes a read or a write for only its first `length` bytes.
    fn execute_short(&self, call: &Call, mut length: u64) -> Result<i64> {
        let [_, buffers, count, ..] = call.entry.arguments;
        for index in (0..count).take_while(|_| is_vectored(call)) {
            let address = buffers + 16 * index + 8;
            let whole = self.memory().word(address)?;
            if length <= whole {
                self.memory().write_words(address, &[length])?;
                let result = call.execute_with(2, index + 1);
                self.memory().write_words(address, &[whole])?;
                return result;
            }
            length -= whole;
        }
        call.execute_with(2, length)
    }

    /// A read ends before a bad sector, and fails if it begins in one.
    pub(super) fn read_file(&mut self, call: &Call) -> Result<Action> {
        if !self.host().device.has_bad_sectors() {
            return Ok(Action::Pass);
        }
        let file = self.file(call.entry.arguments[0] as i32)?;
        let Some(file) = file.filter(|it| !it.is_directory) else {
            return Ok(Action::Pass);
        };
        let Range { start, end } = self.range(call, &file, false)?;
        let range = start..end.min(file.file.metadata()?.len());
        match self.host().device.first_bad_byte(file.inode, range) {
            None => Ok(Action::Pass),
            Some(bad) if bad == start => fail(libc::EIO),
            Some(bad) => self.execute_short(call, bad - start).map(Action::Return),
        }
    }

    /// `fadvise`. Dropping the cache shows the old contents of the pages that a failed sync has not written.
    pub(super) fn advise(
        &mut self,
        fd: i32,
        offset: u64,
        length: u64,
        advice: i32,
    ) -> Result<Action> {
        if let (libc::POSIX_FADV_DONTNEED, Some(file)) = (advice, self.file(fd)?) {
            let length = if length == 0 { u64::MAX } else { length };
            (self.disk).drop_cache(file.inode, offset..offset.saturating_add(length))?;
        }
        Ok(Action::Pass)
    }

    /// On a disk that is nearly full, the write is short.
    pub(super) fn write_file(&mut self, call: &Call, file: &OpenFile) -> Result<Action> {
        if file.is_log(call) && call.entry.arguments[0] == 2 {
            if self.host().device.stalls_stderr {
                return Ok(Action::Wait(Wait::Time, NEVER));
            }
            if self.host().device.fails_stderr {
                call.execute()?;
                return fail(libc::ENOSPC);
            }
        }
        if file.is_log(call) || !file.is_writable() || !self.survives()? {
            return Ok(Action::Pass);
        }
        let wanted = self.range(call, file, file.flags.contains(OFlags::APPEND))?;
        let device = &mut self.host().device;
        if std::mem::take(&mut device.fails_write) {
            return fail(libc::EIO);
        }
        let mut range = wanted.clone();
        if let Some(free) = &mut device.free_bytes {
            let (part, bytes) = file.fit(range, *free)?;
            if part.is_empty() && !wanted.is_empty() {
                return fail(libc::ENOSPC);
            }
            (range, *free) = (part, *free - bytes);
        }
        device.replace_sectors(file.inode, range.clone());
        let (host, now) = (self.host_number(), self.now);
        (self.disk).before_write(file.inode, &file.path(), range.clone(), host, now)?;
        let result = match range == wanted {
            true if !file.is_synchronous() => return Ok(Action::Pass),
            true => call.execute()?,
            false => self.execute_short(call, range.end - range.start)?,
        };
        if file.is_synchronous() && result > 0 {
            self.disk.sync_range(file.inode, range)?;
        }
        Ok(Action::Return(result))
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
        let (metadata, device) = (path.metadata()?, &mut self.host().device);
        let inode = metadata.ino();
        // The deletion of a file has returned all its space already.
        if metadata.nlink() > 0 {
            device.release(freed);
        }
        if result >= 0 {
            device.replace_sectors(inode, size..u64::MAX);
        }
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
        if let Some(free) = &mut self.host().device.free_bytes {
            match file.fit(offset..end, *free)? {
                (part, bytes) if part.end == end => *free -= bytes,
                _ => return fail(libc::ENOSPC),
            }
        }
        if mode == 0 && end > size {
            self.resize(&file.path(), end, || {
                Ok(file.file.set_len(end).map(|()| 0)?)
            })?;
            if self.thread().has_ended {
                return Ok(Action::Pass);
            }
        }
        if mode == 0 && self.host().device.free_bytes.is_some() {
            file.fill_holes(offset..end)?;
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
        if file.is_directory && std::mem::take(&mut self.host().device.fails_directory_sync) {
            return fail(libc::EIO);
        }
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
        let [size, free] = self.host().device.space().map(|it| it / BLOCK_BYTES);
        // The fields of `statfs` from the type to the number of free inodes.
        let fields = [FILE_SYSTEM, BLOCK_BYTES, size, free, free, 1 << 20, 1 << 20];
        self.fill(if result == 0 { output } else { 0 }, &fields, result)
    }
}
