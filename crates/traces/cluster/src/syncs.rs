//! Measures how long the disk takes for a sync, and whether it takes writes at all.
//!
//! The node syncs a small file of its own. The log would do only while the node holds ledgers, and a slow node holds none.

use crate::failures::Failures;
use crate::{Shared, blocking};
use parking_lot::Mutex;
use quorate::protocol::storage::is_unreadable;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "sync-probe";
const INTERVAL: Duration = Duration::from_secs(1);

/// A disk is slow if one of its recent syncs has taken `STALL`, or if most of them have taken `SLOW`.
const STALL: Duration = Duration::from_secs(3);
const SLOW: Duration = Duration::from_secs(1);
const RECENT: usize = 5;

#[derive(Default)]
pub(crate) struct Syncs {
    state: Mutex<State>,
    pub(crate) failures: Failures,
}

#[derive(Default)]
struct State {
    recent: [Duration; RECENT],
    pending_since: Option<Instant>,
}

impl Syncs {
    /// The time that a sync takes, if the disk is slow.
    pub(crate) fn slow(&self) -> Option<Duration> {
        let state = self.state.lock();
        let pending = state.pending_since.map(|since| since.elapsed());
        let longest = state.recent.into_iter().chain(pending).max()?;
        let slow = state.recent.iter().filter(|time| **time >= SLOW).count();
        (longest >= STALL || slow > RECENT / 2).then_some(longest)
    }

    fn measure(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let begun = Instant::now();
        self.state.lock().pending_since = Some(begun);
        let synced = sync();
        let mut state = self.state.lock();
        state.recent.rotate_right(1);
        (state.recent[0], state.pending_since) = (begun.elapsed(), None);
        synced
    }
}

pub(crate) async fn run(shared: Arc<Shared>) {
    loop {
        let own = Arc::clone(&shared);
        blocking(move || {
            let mut options = quorate_process::disk::private_file();
            let file = options.write(true).create(true).truncate(false);
            let path = own.options.dir.join(FILE);
            let synced = file.open(&path).and_then(|file| {
                let sync = || file.write_all_at(&[0], 0).and_then(|()| file.sync_data());
                own.syncs.measure(sync)
            });
            if synced.as_ref().is_err_and(is_unreadable) {
                // The kernel reads a sector to overwrite a part of it, so one bad sector would pass for a failing disk.
                let _ = fs::remove_file(&path);
            }
            own.syncs.failures.note(&synced, Instant::now());
            // The directory is gone. The store may still answer from open files, but only until the process ends.
            let is_gone = synced.is_err_and(|error| error.kind() == ErrorKind::NotFound);
            own.inventory.set_gone(is_gone);
        })
        .await;
        shared.cadence.next(INTERVAL).await;
    }
}
