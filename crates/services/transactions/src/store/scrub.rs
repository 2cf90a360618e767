//! Reads the store's files slowly in the background. They have no other copy, so damage can only be reported, but an
//! operator can still save the keys that memory and the intact files hold.
//!
//! The scrub reads the tables and journals at up to 10 MiB/s, first 30 seconds after the start. It then pauses for 50 times as
//! long as the pass took. It does not read the small files that list the tables, so their damage shows at the next start.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace};
use quorate::storage::{first_damaged_batch, table_checksum};

use super::{Shared, damage};

/// The pause before each MiB, which limits the scrub to 10 MiB/s.
const PIECE_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two passes is this many times as long as a pass, within the bounds below.
const PAUSE_PER_PASS: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);

/// A checkpoint is one batch of a journal. A slow disk can make it much longer than the size at which it is due.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// The scrubbing thread. Dropping this stops it.
pub(super) struct Scrub {
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Scrub {
    pub(super) fn start(files: Files) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let pause = move |time| match stopped.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(ErrorKind::Interrupted.into()),
        };
        let thread = std::thread::Builder::new().name("store-scrub".to_owned());
        let thread = thread.spawn(move || {
            let mut latest_pass = Duration::ZERO;
            while pause((latest_pass * PAUSE_PER_PASS).clamp(PAUSE_MIN, PAUSE_MAX)).is_ok() {
                let began = Instant::now();
                files.scrub(&|| pause(PIECE_PAUSE));
                latest_pass = began.elapsed();
            }
        })?;
        Ok(Scrub {
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for Scrub {
    /// Waits for the thread, whose handles keep the database locked.
    fn drop(&mut self) {
        self.stop = None;
        // A panic was reported where it happened.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// The files of one store.
#[derive(Clone)]
pub(super) struct Files {
    pub(super) store: Arc<Shared>,
    pub(super) keyspaces: [Keyspace; 2],
    /// Counts the beginnings and ends of checkpoints, so it is odd while the journal is being written.
    pub(super) journal_writes: Arc<AtomicU64>,
}

type Pace<'a> = &'a dyn Fn() -> io::Result<()>;

impl Files {
    /// Reads all tables and journals once, and records the first damage. `pace` ends the pass by returning `Interrupted`.
    pub(super) fn scrub(&self, pace: Pace<'_>) {
        let found = self.check_tables(pace);
        match found.and_then(|()| self.check_journals(pace)) {
            Err((_, error)) if error.kind() == ErrorKind::Interrupted => return,
            Err((file, error)) => self.store.report_damage(damage::of_file(&file, &error)),
            Ok(()) => {}
        }
        self.store.scrubs.fetch_add(1, Ordering::Relaxed);
    }

    fn check_tables(&self, pace: Pace<'_>) -> Result<(), (PathBuf, io::Error)> {
        for keyspace in &self.keyspaces {
            // A version keeps a compaction from deleting its tables.
            for table in keyspace.tree.current_version().iter_tables() {
                let failed = |error| (table.path.to_path_buf(), error);
                if table_checksum(&table.path, pace).map_err(failed)?
                    != table.checksum().into_u128()
                {
                    return Err(failed(io::Error::other("its checksum does not match")));
                }
            }
        }
        Ok(())
    }

    fn check_journals(&self, pace: Pace<'_>) -> Result<(), (PathBuf, io::Error)> {
        let dir = &self.store.dir;
        let entries = std::fs::read_dir(dir).map_err(|error| (dir.clone(), error))?;
        for path in entries.flatten().map(|entry| entry.path()) {
            if path.extension().is_some_and(|it| it == "jnl") {
                self.check_journal(&path, pace)
                    .map_err(|error| (path, error))?;
            }
        }
        Ok(())
    }

    fn check_journal(&self, path: &Path, pace: Pace<'_>) -> io::Result<()> {
        let before = self.journal_writes.load(Ordering::SeqCst);
        let found = first_damaged_batch(path, BATCH_BYTES_MAX, pace);
        let is_quiet =
            before.is_multiple_of(2) && before == self.journal_writes.load(Ordering::SeqCst);
        match found {
            // fjall deletes a journal once the tables have its batches.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Ok(Some(offset)) if is_quiet => Err(io::Error::other(format!(
                "the batch at offset {offset} does not match its checksum"
            ))),
            found => found.map(drop),
        }
    }
}
