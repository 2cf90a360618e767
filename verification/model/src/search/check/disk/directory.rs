//! The directory of one search: a lock, files that never change, and a manifest that is replaced atomically.

use super::Error;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const MANIFEST: &str = "manifest";
const NEXT_MANIFEST: &str = "manifest.new";
/// The manifest of a search that has no checkpoint yet. It tells such a search from one that has lost its manifest.
const NO_CHECKPOINT: &[u8] = b"no checkpoint yet\n";
const SUFFIX: &str = ".states";
const WRITE_BYTES: usize = 64 << 10;

/// A file that is completely written.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Stored {
    number: u64,
    pub(super) bytes: u64,
    checksum: u32,
}

impl Stored {
    /// Compares the checksum of what was read with that of what was written.
    pub(super) fn verify(&self, read: crc32fast::Hasher) -> Result<(), Error> {
        match read.finalize() == self.checksum {
            true => Ok(()),
            false => Err(damaged(self, "has a wrong checksum")),
        }
    }
}

/// A locked directory.
pub(super) struct Directory {
    path: PathBuf,
    /// The system releases the lock when the process ends, in whatever way.
    _lock: File,
    /// The files of the latest checkpoint; `None` until that is accepted, so that a refused one stays as it is.
    committed: Option<HashSet<u64>>,
    next_number: u64,
}

pub(super) fn failure(file: &Path) -> impl FnOnce(io::Error) -> Error {
    |source| Error::Io {
        file: file.to_owned(),
        source,
    }
}

impl Directory {
    pub(super) fn lock(path: &Path) -> Result<Self, Error> {
        fs::create_dir_all(path).map_err(failure(path))?;
        let name = path.join("lock");
        let lock = File::create(&name).map_err(failure(&name))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => Error::InUse,
            TryLockError::Error(error) => failure(&name)(error),
        })?;
        Ok(Directory {
            path: path.to_owned(),
            _lock: lock,
            committed: None,
            next_number: 0,
        })
    }

    /// The manifest of the latest checkpoint. If there is none, prepares the directory for a new search.
    pub(super) fn manifest(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let name = self.path.join(MANIFEST);
        match fs::read(&name) {
            Ok(manifest) if manifest == NO_CHECKPOINT => self.accept(&[]),
            Ok(manifest) => return Ok(Some(manifest)),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failure(&name)(error)),
            Err(_) if self.numbers().next().is_some() => {
                return Err(Error::Damaged("the manifest is missing".to_owned()));
            }
            Err(_) => self.commit(NO_CHECKPOINT, &[])?,
        }
        Ok(None)
    }

    /// Accepts `files` as those of the latest checkpoint, and deletes what a killed search has written after it.
    pub(super) fn accept(&mut self, files: &[Stored]) {
        let numbers = files.iter().map(|file| file.number);
        let next = numbers.clone().max().map_or(0, |last| last + 1);
        self.next_number = self.next_number.max(next);
        self.committed = Some(numbers.collect());
        self.delete_uncommitted();
    }

    /// Makes `files` durable, and then the manifest that lists them. Deletes all other files.
    pub(super) fn commit(&mut self, manifest: &[u8], files: &[Stored]) -> Result<(), Error> {
        for file in files.iter().filter(|file| !self.is_committed(file.number)) {
            let name = self.name(file.number);
            let opened = File::options().append(true).open(&name);
            (opened.and_then(|file| file.sync_all())).map_err(failure(&name))?;
        }
        let (next, name) = (self.path.join(NEXT_MANIFEST), self.path.join(MANIFEST));
        let write = |mut file: File| file.write_all(manifest).and_then(|()| file.sync_all());
        (File::create(&next).and_then(write)).map_err(failure(&next))?;
        self.sync()?;
        // Until the new name is durable, a power failure may leave either manifest.
        let committed = self.committed.get_or_insert_default();
        committed.extend(files.iter().map(|file| file.number));
        fs::rename(&next, &name).map_err(failure(&name))?;
        self.sync()?;
        self.accept(files);
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        // Windows cannot open a directory as a file.
        if cfg!(unix) {
            let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
            synced.map_err(failure(&self.path))?;
        }
        Ok(())
    }

    pub(super) fn create(&mut self) -> Result<Writer, Error> {
        let (number, name) = (self.next_number, self.name(self.next_number));
        self.next_number += 1;
        Ok(Writer {
            file: File::create(&name).map_err(failure(&name))?,
            name,
            number,
            buffer: Vec::new(),
            bytes: 0,
            checksum: crc32fast::Hasher::new(),
        })
    }

    pub(super) fn open(&self, stored: &Stored) -> Result<Reader, Error> {
        let name = self.name(stored.number);
        match File::open(&name) {
            Ok(file) => Ok(Reader { file, name }),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(damaged(stored, "is missing")),
            Err(error) => Err(failure(&name)(error)),
        }
    }

    /// Passes a whole file to `take` in pieces of `piece_bytes`, and then verifies its checksum.
    pub(super) fn scan(
        &self,
        stored: &Stored,
        piece_bytes: usize,
        take: &mut dyn FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut reader = self.open(stored)?;
        let bytes = reader.file.metadata().map_err(failure(&reader.name))?.len();
        if bytes != stored.bytes {
            let what = format!("has {bytes} bytes instead of {}", stored.bytes);
            return Err(damaged(stored, &what));
        }
        let (mut piece, mut checksum) = (Vec::new(), crc32fast::Hasher::new());
        for offset in (0..bytes).step_by(piece_bytes) {
            let length = (bytes - offset).min(piece_bytes as u64);
            reader.read(offset, length as usize, &mut piece)?;
            checksum.update(&piece);
            take(&piece)?;
        }
        stored.verify(checksum)
    }

    /// Deletes a file that the search no longer needs, unless the latest checkpoint does.
    pub(super) fn release(&self, stored: &Stored) {
        if !self.is_committed(stored.number) {
            // After a failure, the next checkpoint tries again.
            let _ = fs::remove_file(self.name(stored.number));
        }
    }

    fn is_committed(&self, number: u64) -> bool {
        let committed = self.committed.as_ref();
        committed.is_none_or(|numbers| numbers.contains(&number))
    }

    /// The numbers of all files of states in the directory.
    fn numbers(&self) -> impl Iterator<Item = u64> {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        entries.filter_map(|entry| {
            entry
                .file_name()
                .to_str()?
                .strip_suffix(SUFFIX)?
                .parse()
                .ok()
        })
    }

    fn delete_uncommitted(&self) {
        for number in self.numbers().filter(|number| !self.is_committed(*number)) {
            // A file that stays only takes space.
            let _ = fs::remove_file(self.name(number));
        }
    }

    fn name(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number}{SUFFIX}"))
    }
}

/// Frees the space of the work since the latest checkpoint, which matters when the disk is full.
impl Drop for Directory {
    fn drop(&mut self) {
        self.delete_uncommitted();
    }
}

fn damaged(stored: &Stored, what: &str) -> Error {
    Error::Damaged(format!("the file {}{SUFFIX} {what}", stored.number))
}

/// A new file.
pub(super) struct Writer {
    file: File,
    name: PathBuf,
    number: u64,
    buffer: Vec<u8>,
    bytes: u64,
    checksum: crc32fast::Hasher,
}

impl Writer {
    #[inline]
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.buffer.extend_from_slice(bytes);
        match self.buffer.len() >= WRITE_BYTES {
            true => self.flush(),
            false => Ok(()),
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        (self.file.write_all(&self.buffer)).map_err(failure(&self.name))?;
        self.checksum.update(&self.buffer);
        self.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Stored, Error> {
        self.flush()?;
        Ok(Stored {
            number: self.number,
            bytes: self.bytes,
            checksum: self.checksum.finalize(),
        })
    }
}

/// An open file.
pub(super) struct Reader {
    file: File,
    name: PathBuf,
}

impl Reader {
    /// Replaces the contents of `into` with `length` bytes from `offset`.
    pub(super) fn read(
        &mut self,
        offset: u64,
        length: usize,
        into: &mut Vec<u8>,
    ) -> Result<(), Error> {
        into.resize(length, 0);
        let sought = self.file.seek(SeekFrom::Start(offset));
        (sought.and_then(|_| self.file.read_exact(into))).map_err(failure(&self.name))
    }
}
