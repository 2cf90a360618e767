//! A data directory: its lock, and the id of its log.
//!
//! ```text
//! DIR/owner       locked while a process has the log open; holds its process id
//! DIR/log-id      format version and random id of the log, with a checksum
//! DIR/log-end     the last round that is known to be durable
//! DIR/reserve     space for a full disk
//! DIR/segments/   the engine's files
//! DIR/damaged/    what is left of damaged groups, see `salvage.rs`
//! ```

use crate::OpenError;
use crate::log::LogId;
use quorate_process::disk;
use std::collections::hash_map::RandomState;
use std::fs::{self, File, TryLockError};
use std::hash::BuildHasher;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

const FORMAT: &[u8; 8] = b"quorate1";
const ID_FILE_BYTES: usize = 20;

/// The longest process id, so that one covers another.
const PID_BYTES: usize = 10;

/// The engine's lock is tried so many times, with this pause.
const ENGINE_LOCK_TRIES: u32 = 200;
const ENGINE_LOCK_PAUSE: Duration = Duration::from_millis(10);

/// A data directory that this process holds until it is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    /// The lock goes with the file.
    owner: File,
}

impl Drop for Directory {
    fn drop(&mut self) {
        // A child process shares the lock between its fork and its exec, so closing the file may not be enough.
        let _ = self.owner.unlock();
    }
}

impl Directory {
    /// Creates the directory if it is missing, and locks it.
    pub(crate) fn lock(path: &Path) -> Result<Directory, OpenError> {
        if path.exists() && !path.is_dir() {
            return Err(OpenError::NotADirectory {
                dir: path.to_owned(),
            });
        }
        let segments = path.join("segments");
        disk::create_private_dir(path).map_err(OpenError::io("creating", path))?;
        let directory = Directory {
            path: path.to_owned(),
            owner: lock_owner(path)?,
        };
        directory.wait_for_engine_lock()?;
        crate::salvage::complete(path)
            .map_err(OpenError::io("replacing the damaged log in", path))?;
        disk::create_private_dir(&segments).map_err(OpenError::io("creating", &segments))?;
        Ok(directory)
    }

    /// raft-engine releases its lock only by closing the file, so a child that the previous owner was starting has it until its
    /// `exec`. The engine's error would be taken for damage.
    fn wait_for_engine_lock(&self) -> Result<(), OpenError> {
        let path = self.segments().join("LOCK");
        // The engine creates a missing file, and reports other errors.
        let Ok(lock) = File::open(&path) else {
            return Ok(());
        };
        for _ in 0..ENGINE_LOCK_TRIES {
            if !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
                return lock.unlock().map_err(OpenError::io("unlocking", &path));
            }
            std::thread::sleep(ENGINE_LOCK_PAUSE);
        }
        let dir = self.path.clone();
        Err(OpenError::InUse { dir, pid: None })
    }

    /// The directory itself.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Where the engine's files are.
    pub(crate) fn segments(&self) -> PathBuf {
        self.path.join("segments")
    }

    fn id_file(&self) -> PathBuf {
        self.path.join("log-id")
    }

    /// The log's id; `None` if no log has been completely created here.
    pub(crate) fn id(&self) -> Result<Option<LogId>, OpenError> {
        let path = self.id_file();
        if !path.exists() {
            return Ok(None);
        }
        let bytes = fs::read(&path).map_err(OpenError::io("reading", &path))?;
        match parse_id(&bytes) {
            Some(id) => Ok(Some(id)),
            None => Err(OpenError::Damaged {
                file: path,
                offset: 0,
                problem: "it is not the identity of a record log of this version".to_owned(),
            }),
        }
    }

    /// Makes the files of a new log durable, and then writes its id, whole or not at all.
    pub(crate) fn set_id(&self, id: LogId) -> Result<(), OpenError> {
        let mut bytes = Vec::with_capacity(ID_FILE_BYTES);
        bytes.extend_from_slice(FORMAT);
        bytes.extend_from_slice(&id.0);
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());

        let path = self.id_file();
        // A log with an id and without segments would be refused as damaged.
        self.sync()?;
        disk::replace(&path, &bytes).map_err(OpenError::io("writing", &path))
    }

    /// A file is there after a power failure only if the directory that names it was synced.
    pub(crate) fn sync(&self) -> Result<(), OpenError> {
        for path in [self.segments(), self.path.clone()] {
            disk::sync_dir(&path).map_err(OpenError::io("syncing", &path))?;
        }
        Ok(())
    }
}

fn lock_owner(dir: &Path) -> Result<File, OpenError> {
    let path = dir.join("owner");
    let mut owner = disk::private_file()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(OpenError::io("opening", &path))?;
    match owner.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut text = String::new();
            // Only for the message: what cannot be read is left out of it.
            let pid = owner.read_to_string(&mut text).ok();
            return Err(OpenError::InUse {
                dir: dir.to_owned(),
                pid: pid.and_then(|_| text.trim().parse().ok()),
            });
        }
        Err(TryLockError::Error(error)) => return Err(OpenError::io("locking", &path)(error)),
    }
    // In place, and only for messages: a full disk must not keep a node from starting.
    let _ = writeln!(owner, "{:<PID_BYTES$}", std::process::id());
    Ok(owner)
}

fn parse_id(bytes: &[u8]) -> Option<LogId> {
    let (content, crc) = bytes.split_at_checked(ID_FILE_BYTES - 4)?;
    let (format, id) = content.split_at(FORMAT.len());
    let intact = crc == crc32fast::hash(content).to_le_bytes();
    (intact && format == FORMAT).then_some(LogId(id.try_into().ok()?))
}

/// An id that nobody can guess from outside: the standard library's hash keys are random.
pub(crate) fn random_id() -> LogId {
    LogId(
        RandomState::new()
            .hash_one(std::process::id())
            .to_le_bytes(),
    )
}
