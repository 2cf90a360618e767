//! A watcher's end of the [`History`]: it sleeps until its range changes, a progress message is due, or the watch must end.

use super::Ended;
use super::history::{Compacted, History, WatcherId};
use crate::proto::WatchResponse;
use parking_lot::Mutex;
use quorate_intervals::Interval;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The shortest time between a watcher's last message and a progress message.
pub(super) const PROGRESS: Duration = Duration::from_millis(100);

/// The keys and the options of a watch.
pub(crate) struct Watched {
    pub(crate) range: Interval,
    /// The revision after which changes are wanted.
    pub(crate) after: u64,
    pub(crate) wants_progress: bool,
}

/// A watcher, which is registered until it is dropped.
pub(crate) struct Cursor {
    history: Arc<Mutex<History>>,
    health: watch::Receiver<Result<(), Ended>>,
    id: WatcherId,
    wake: Arc<Notify>,
    wants_progress: bool,
}

impl Cursor {
    pub(super) fn open(
        history: Arc<Mutex<History>>,
        health: watch::Receiver<Result<(), Ended>>,
        watched: Watched,
    ) -> Result<Self, Compacted> {
        let wake = Arc::new(Notify::new());
        let id = (history.lock()).watch(watched.range, watched.after, wake.clone())?;
        Ok(Cursor {
            history,
            health,
            id,
            wake,
            wants_progress: watched.wants_progress,
        })
    }

    /// The next changes, in whole revisions, or one progress message. No change is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Vec<WatchResponse>, Ended> {
        let (mut pause, mut is_progress_due) = (pin!(sleep(PROGRESS)), false);
        loop {
            self.health.borrow_and_update().clone()?;
            let batch = self.history.lock().take(self.id, is_progress_due)?;
            if !batch.is_empty() {
                return Ok(batch);
            }
            tokio::select! {
                // The last changes of a member that stops come before its end.
                biased;
                () = self.wake.notified() => {}
                changed = self.health.changed() => changed.map_err(|_| Ended::Stopped)?,
                () = &mut pause, if self.wants_progress && !is_progress_due => is_progress_due = true,
            }
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.history.lock().unwatch(self.id);
    }
}
