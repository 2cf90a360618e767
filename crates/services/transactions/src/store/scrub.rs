//! Reads the store's files slowly in the background. They have no other copy, so damage can only be reported, but an
//! operator can still save the keys that memory and the intact files hold.
//!
//! The scrub reads at up to 10 MiB/s, first 30 seconds after the start. It then pauses for 50 times as long as the pass took.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use fjall::Keyspace;
use quorate::protocol::storage::lsm::{self, Pace};
use quorate_process::task::Tasks;

use super::{Shared, damage};

/// The pause before each MiB, which limits the scrub to 10 MiB/s.
const PIECE_PAUSE: Duration = Duration::from_millis(100);

/// The pause between two passes is this many times as long as a pass, within the bounds below.
const PAUSE_PER_PASS: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(30);
const PAUSE_MAX: Duration = Duration::from_secs(12 * 3600);

/// The scrubbing thread. Dropping this stops it.
pub(super) struct Scrub {
    stop: Option<mpsc::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Scrub {
    pub(super) fn start(files: Files, tasks: &Tasks) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let pause = move |time| match stopped.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(ErrorKind::Interrupted.into()),
        };
        let work = Box::new(move || {
            let mut latest_pass = Duration::ZERO;
            while pause((latest_pass * PAUSE_PER_PASS).clamp(PAUSE_MIN, PAUSE_MAX)).is_ok() {
                let began = Instant::now();
                files.scrub(&|| pause(PIECE_PAUSE));
                latest_pass = began.elapsed();
            }
        });
        Ok(Scrub {
            stop: Some(stop),
            thread: Some(tasks.spawn_thread("store-scrub", work)?),
        })
    }
}

impl Drop for Scrub {
    /// Waits for the thread, whose handles keep the database locked.
    fn drop(&mut self) {
        self.stop = None;
        // The node's tasks report a panic, so there is no error.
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

impl Files {
    /// Reads the files once, and records the first damage. `pace` ends the pass by returning `Interrupted`.
    pub(super) fn scrub(&self, pace: Pace<'_>) {
        match lsm::scrub(&self.store.dir, &self.keyspaces, &self.journal_writes, pace) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return,
            Err(error) => return tracing::warn!(%error, "cannot scrub the store for transactions"),
            Ok(Some((file, cause))) => self.store.report_damage(damage::of_file(&file, &cause)),
            Ok(None) => {}
        }
        self.store.scrubs.fetch_add(1, Ordering::Relaxed);
    }
}
