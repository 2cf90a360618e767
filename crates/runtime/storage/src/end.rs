//! The file `log-end`: the last round that is known to be durable.
//!
//! The log's own files cannot show that their end is missing or damaged: that looks like a last write that was torn.
//! The last round is therefore recorded outside them, after its sync. The file is written at most every [`INTERVAL`] and
//! synced only at the close, so after a crash it may name an earlier round, which is still a lower bound.

use crate::directory::Directory;
use crate::log::LogId;
use crate::{HintFile, OpenError};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The least time between two writes while the log runs. A write after every round would double the log's writes.
const INTERVAL: Duration = Duration::from_millis(100);

fn path(directory: &Directory) -> PathBuf {
    directory.path().join("log-end")
}

/// The last round of the log `id` that is known to have been durable; 0 if none is known, as with release 0.2.
pub(crate) fn read(directory: &Directory, id: LogId) -> Result<u64, OpenError> {
    let path = path(directory);
    match HintFile::read(&path).map_err(OpenError::io("reading", &path))? {
        Some([log, round]) if log == u64::from_le_bytes(id.0) => Ok(round),
        _ => Ok(0),
    }
}

/// The writer of the file. Its failures do not stop the log, which must open and continue on a full disk.
pub(crate) struct End {
    path: PathBuf,
    id: LogId,
    file: Option<HintFile<2>>,
    has_warned: bool,
    /// A durable round that the file does not have yet.
    unrecorded: Option<u64>,
    next_write: Instant,
}

impl End {
    pub(crate) fn new(directory: &Directory, id: LogId) -> End {
        End {
            path: path(directory),
            id,
            file: None,
            has_warned: false,
            unrecorded: None,
            next_write: Instant::now(),
        }
    }

    /// Records that `round` is durable.
    pub(crate) fn record(&mut self, round: u64) {
        let numbers = [u64::from_le_bytes(self.id.0), round];
        self.with_file(|file| file.write(numbers));
    }

    /// Leaves `round`, which is durable, to [`End::record_if_due`].
    pub(crate) fn record_soon(&mut self, round: u64) {
        self.unrecorded = Some(round);
    }

    /// Records the round that waits, or returns the time until that is due.
    pub(crate) fn record_if_due(&mut self) -> Option<Duration> {
        let (round, now) = (self.unrecorded?, Instant::now());
        if now < self.next_write {
            return Some(self.next_write - now);
        }
        (self.unrecorded, self.next_write) = (None, now + INTERVAL);
        self.record(round);
        None
    }

    /// Makes the recorded round survive a power failure.
    pub(crate) fn sync(&mut self) {
        self.with_file(HintFile::sync);
    }

    fn with_file(&mut self, action: impl FnOnce(&HintFile<2>) -> io::Result<()>) {
        let file = self.file.take();
        let file = file.map_or_else(|| HintFile::open(&self.path), Ok);
        if let Err(error) = file.and_then(|file| action(self.file.insert(file)))
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(file = %self.path.display(), %error, "cannot record the end of the log");
        }
    }
}
