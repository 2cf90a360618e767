//! The files of the log, real or failing on purpose.
//!
//! The engine does its file work through [`LogFiles`], which adds what the engine lacks: the first
//! failure is remembered and final, a failed sync does not panic, and recovery may not cut away what
//! was acknowledged.

mod faults;
mod freeing;
mod zeros;

pub use faults::{DiskError, Faults};

use crate::log::LogId;
use crate::pace::Pace;
use crate::scan::Scan;
use crate::space::Space;
use crate::tail;
use freeing::Freeing;
use parking_lot::Mutex;
use quorate_process::disk::sync_dir;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};
use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;
use zeros::Zeros;

/// How much is read and written at once when a file is written anew.
const REWRITE_BYTES: usize = 1 << 20;

/// The disk under a record log.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub(crate) faults: Option<Faults>,
}

impl Disk {
    /// The real file system.
    pub fn real() -> Disk {
        Disk { faults: None }
    }

    /// The real file system with `faults` injected. For tests of code that uses the log.
    pub fn faulty(faults: &Faults) -> Disk {
        Disk {
            faults: Some(faults.clone()),
        }
    }
}

/// The first failure: what was done, and why it failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) operation: &'static str,
    pub(crate) source: Arc<io::Error>,
}

/// A cut that recovery wanted to make and must not.
#[derive(Clone, Debug)]
pub(crate) struct RefusedCut {
    pub(crate) file: PathBuf,
    pub(crate) offset: u64,
}

#[derive(Debug)]
struct State {
    id: LogId,
    faults: Option<Faults>,
    space: Arc<Space>,
    pace: Pace,
    failure: Mutex<Option<Failure>>,
    /// While recovering: how much of each file is known to be acknowledged.
    acknowledged: HashMap<PathBuf, u64>,
    /// Where the zeros begin that a crash has left in a file. They are hidden from the engine, which would warn of a broken write.
    zeros_from: Mutex<HashMap<PathBuf, u64>>,
    refused: Mutex<Option<RefusedCut>>,
    /// The open files by their numbers.
    opened: Mutex<BTreeMap<u64, Opened>>,
    freeing: Freeing,
    /// Whether rounds are followed by [`zeros`].
    writes_zeros: AtomicBool,
}

#[derive(Clone, Debug)]
struct Opened {
    path: PathBuf,
    /// The device and the inode that the path has led to.
    inode: [u64; 2],
    in_use: Weak<()>,
}

impl State {
    fn has_failed(&self) -> bool {
        self.failure.lock().is_some()
    }

    /// Runs a write unless an earlier operation failed; remembers the first failure.
    fn attempt<T>(
        &self,
        operation: &'static str,
        run: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        if self.has_failed() {
            return Err(io::Error::other("the disk has failed before"));
        }
        run().inspect_err(|error| {
            // The standard library's loops try an interrupted call again: it is no failure.
            if error.kind() != io::ErrorKind::Interrupted {
                *self.failure.lock() = Some(Failure {
                    operation,
                    source: Arc::new(copy(error)),
                });
            }
        })
    }
}

fn copy(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

/// The engine's interface to the disk.
#[derive(Clone, Debug)]
pub(crate) struct LogFiles(Arc<State>);

impl LogFiles {
    /// `scan` says how much of each file recovery has to leave alone.
    pub(crate) fn new(
        disk: Disk,
        id: LogId,
        space: Arc<Space>,
        pace: Pace,
        scan: &Scan,
    ) -> LogFiles {
        LogFiles(Arc::new(State {
            id,
            faults: disk.faults,
            space,
            pace,
            failure: Mutex::default(),
            acknowledged: scan.acknowledged.clone(),
            zeros_from: Mutex::new(scan.zeros_from.clone()),
            refused: Mutex::default(),
            opened: Mutex::default(),
            freeing: Freeing::default(),
            writes_zeros: AtomicBool::new(false),
        }))
    }

    /// Writes [`zeros`] ahead from now on, if they pay off in `dir`. The log must have its id, because a long file without
    /// one counts as damage.
    pub(crate) fn start_zeroing(&self, dir: &Path) {
        // Injected faults must meet the zeros on any file system.
        let is_on = self.0.faults.is_some() || zeros::pay_off_in(dir);
        self.0.writes_zeros.store(is_on, Ordering::Relaxed);
    }

    /// Makes the next round cut off the zeros.
    pub(crate) fn stop_zeroing(&self) {
        self.0.writes_zeros.store(false, Ordering::Relaxed);
    }

    /// Writes what a file holds after `from` once more, and syncs it: after a failed sync the kernel shows bytes
    /// that are not on the disk, and takes them for clean.
    pub(crate) fn write_anew(&self, path: &Path, from: u64) -> io::Result<()> {
        let file = self.open(path, Permission::ReadWrite)?;
        let mut buffer = vec![0; REWRITE_BYTES];
        let mut at = from;
        loop {
            let read = file.file.read_at(&mut buffer, at)?;
            if read == 0 {
                break;
            }
            file.write_all(at, &buffer[..read])?;
            at += read as u64;
        }
        file.sync()?;
        match self.failure() {
            Some(failure) => Err(copy(&failure.source)),
            None => Ok(()),
        }
    }

    /// Replaces some bytes of a file, without a sync.
    pub(crate) fn overwrite(&self, path: &Path, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.open(path, Permission::ReadWrite)?.write_all(at, bytes)
    }

    /// The first failure, if there was one.
    pub(crate) fn failure(&self) -> Option<Failure> {
        self.0.failure.lock().clone()
    }

    /// The first failure, which is `error` if there was none before.
    pub(crate) fn fail(&self, operation: &'static str, error: io::Error) -> Failure {
        let first = || Failure {
            operation,
            source: Arc::new(error),
        };
        self.0.failure.lock().get_or_insert_with(first).clone()
    }

    /// The cut that recovery was refused, if it wanted one.
    pub(crate) fn refused_cut(&self) -> Option<RefusedCut> {
        self.0.refused.lock().clone()
    }

    /// The numbers from `first` on of the files that are *detached*: another program has deleted or replaced them. The engine
    /// still reads and writes them through its descriptors, but the next start will not find them.
    pub(crate) fn detached(&self, first: u64) -> Vec<u64> {
        let opened = self.0.opened.lock();
        let files = Vec::from_iter(opened.range(first..).map(|(at, it)| (*at, it.clone())));
        drop(opened);
        let detached = files
            .into_iter()
            .filter(|(_, file)| match file.path.metadata() {
                Ok(found) => [found.dev(), found.ino()] != file.inode,
                Err(error) => error.kind() == io::ErrorKind::NotFound,
            });
        detached.map(|(number, _)| number).collect()
    }

    fn file(&self, file: File, path: &Path) -> io::Result<LogFile> {
        let metadata = file.metadata()?;
        if let Some(faults) = &self.0.faults {
            faults.opened(path, metadata.len());
        }
        let in_use = Arc::new(());
        if let Some(number) = tail::file_number(path) {
            let known = Opened {
                path: path.to_owned(),
                inode: [metadata.dev(), metadata.ino()],
                in_use: Arc::downgrade(&in_use),
            };
            self.0.opened.lock().insert(number, known);
        }
        Ok(LogFile {
            file,
            path: path.to_owned(),
            state: Arc::clone(&self.0),
            _in_use: in_use,
        })
    }

    /// The bytes of deleted files that the file system has not got back yet.
    pub(crate) fn unfreed_bytes(&self) -> u64 {
        self.0.freeing.bytes()
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFile> {
        let path = path.as_ref();
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        let create = || self.0.space.with_space(|| options.open(path));
        let file = self.0.attempt("creating a file", create)?;
        self.file(file, path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogFile> {
        let path = path.as_ref();
        let write = permission == Permission::ReadWrite;
        self.file(File::options().read(true).write(write).open(path)?, path)
    }

    /// Removes the name, and leaves the blocks to [`Freeing`].
    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        let path = path.as_ref();
        let file = File::options().write(true).open(path);
        let opened = tail::file_number(path).and_then(|it| self.0.opened.lock().remove(&it));
        self.0
            .attempt("deleting a file", || match std::fs::remove_file(path) {
                // Another program has deleted the file, and its records were written again.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            })?;
        if let Some(faults) = &self.0.faults {
            faults.deleted(path);
        }
        let (Ok(file), Some(dir)) = (file, path.parent()) else {
            return Ok(());
        };
        let in_use = opened.map(|it| it.in_use).unwrap_or_default();
        // The engine would panic at an error. The writer finds it in `failure`.
        let sync = || self.0.attempt("syncing a directory", || sync_dir(dir));
        self.0.freeing.add(file, in_use, sync);
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.0
            .attempt("renaming a file", || std::fs::rename(from, to))
    }

    fn new_reader(&self, handle: Arc<LogFile>) -> io::Result<Cursor> {
        Ok(Cursor::new(handle))
    }

    fn new_writer(&self, handle: Arc<LogFile>) -> io::Result<Cursor> {
        let zeros_from = self.0.zeros_from.lock().remove(&handle.path);
        if let Some(length) = zeros_from
            && length < handle.file.metadata()?.len()
        {
            handle.set_len(length)?;
        }
        Ok(Cursor::new(handle))
    }
}

/// An open file.
#[derive(Debug)]
pub(crate) struct LogFile {
    file: File,
    path: PathBuf,
    state: Arc<State>,
    _in_use: Arc<()>,
}

impl LogFile {
    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.state
            .attempt("truncating a file", || self.file.set_len(bytes))?;
        if let Some(faults) = &self.state.faults {
            faults.truncated(&self.path, bytes);
        }
        Ok(())
    }

    fn read_from(&self, offset: u64) -> io::Result<Vec<u8>> {
        let mut rest = vec![0; self.file.metadata()?.len().saturating_sub(offset) as usize];
        self.file.read_exact_at(&mut rest, offset)?;
        Ok(rest)
    }

    fn write_all(&self, mut at: u64, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.write(at, bytes)?;
            at += written as u64;
            bytes = &bytes[written..];
        }
        Ok(())
    }

    fn write(&self, at: u64, bytes: &[u8]) -> io::Result<usize> {
        let write = || self.state.space.with_space(|| self.write_once(at, bytes));
        self.state.attempt("writing", write)
    }

    fn write_once(&self, at: u64, bytes: &[u8]) -> io::Result<usize> {
        if let Some(faults) = &self.state.faults {
            let end = at + bytes.len() as u64;
            let length = self.file.metadata()?.len();
            if let Some((prefix, error)) = faults.before_write(&self.path, at..end, length) {
                self.file.write_all_at(&bytes[..prefix], at)?;
                return Err(error);
            }
        }
        self.file.write_at(bytes, at)
    }
}

impl Handle for LogFile {
    /// The engine's recovery calls this to cut off what it cannot read.
    fn truncate(&self, offset: usize) -> io::Result<()> {
        let offset = offset as u64;
        let acknowledged = self.state.acknowledged.get(&self.path);
        let rest = self.read_from(offset)?;
        let number = tail::file_number(&self.path).unwrap_or_default();
        if acknowledged.is_some_and(|bytes| offset < *bytes)
            || tail::was_written(self.state.id, number, offset as usize, &rest)
        {
            self.state.refused.lock().get_or_insert(RefusedCut {
                file: self.path.clone(),
                offset,
            });
            return Err(io::Error::other("acknowledged records would be cut off"));
        }
        let bytes = tail::length_without_zeros(&rest);
        if bytes > 0 {
            tracing::warn!(file = %self.path.display(), offset, bytes, "discarding an incomplete write at the end of the log");
        }
        self.set_len(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        let zeros_from = self.state.zeros_from.lock().get(&self.path).copied();
        let bytes = (self.file.metadata()?.len()).min(zeros_from.unwrap_or(u64::MAX));
        usize::try_from(bytes).map_err(io::Error::other)
    }

    /// Always succeeds, because the engine panics otherwise; whoever needs the truth asks
    /// [`LogFiles::failure`] before acknowledging anything.
    fn sync(&self) -> io::Result<()> {
        let began = Instant::now();
        let synced = self.state.attempt("syncing", || {
            if let Some(faults) = &self.state.faults {
                faults.before_sync(&self.path)?;
            }
            self.file.sync_data()
        });
        self.state.pace.synced(began.elapsed());
        if synced.is_ok()
            && let Some(faults) = &self.state.faults
        {
            faults.synced(&self.path, self.file.metadata()?.len());
        }
        Ok(())
    }
}

/// A position in a file.
#[derive(Debug)]
pub(crate) struct Cursor {
    handle: Arc<LogFile>,
    at: u64,
    zeros: Zeros,
}

impl Cursor {
    fn new(handle: Arc<LogFile>) -> Cursor {
        Cursor {
            handle,
            at: 0,
            zeros: Zeros::default(),
        }
    }
}

impl Read for Cursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.handle.file.read_at(buffer, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

impl Write for Cursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (file, start) = (&self.handle, self.at);
        let written = file.write(start, bytes)?;
        self.at += written as u64;
        if !file.state.writes_zeros.load(Ordering::Relaxed) {
            self.zeros.cut(file, self.at)?;
        } else if written == bytes.len() {
            self.zeros.extend(file, start..self.at);
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let at = match to {
            SeekFrom::Start(at) => Some(at),
            SeekFrom::Current(by) => self.at.checked_add_signed(by),
            SeekFrom::End(by) => self.handle.file.metadata()?.len().checked_add_signed(by),
        };
        self.at = at.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.at)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        (self.at, self.zeros) = (offset as u64, Zeros::default());
        self.handle.set_len(self.at)
    }

    /// Allocates nothing, but limits the zeros: the engine cuts a file only if it believes that file to be longer than its rounds.
    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        self.zeros.allocate((offset + size) as u64);
        Ok(())
    }
}
