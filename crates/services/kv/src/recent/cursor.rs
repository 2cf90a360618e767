//! A watcher's end of the [`History`]: it sleeps until its range changes, a progress message is due, or the watch must end.

use super::Ended;
use super::history::{Compacted, History, Progress, WatcherId};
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

/// The additional wait for a progress message that is neither the first of its watch nor needed to keep the watch resumable.
pub(super) const PROGRESS_IDLE: Duration = Duration::from_secs(5);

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
    /// The first progress message comes early, because it shows the client that it has caught up.
    has_sent_progress: bool,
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
            has_sent_progress: false,
        })
    }

    /// The next changes, in whole revisions, or one progress message. No change is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Vec<WatchResponse>, Ended> {
        let (mut pause, mut progress) = (pin!(sleep(PROGRESS)), Progress::Never);
        loop {
            self.health.borrow_and_update().clone()?;
            let batch = self.history.lock().take(self.id, progress)?;
            if let Some(first) = batch.first() {
                self.has_sent_progress |= first.progress;
                return Ok(batch);
            }
            tokio::select! {
                // The last changes of a member that stops come before its end.
                biased;
                () = self.wake.notified() => {}
                changed = self.health.changed() => changed.map_err(|_| Ended::Stopped)?,
                () = &mut pause, if self.wants_progress && progress != Progress::AfterAnyChange => {
                    if progress == Progress::Never && self.has_sent_progress {
                        progress = Progress::AfterMilestone;
                        pause.set(sleep(PROGRESS_IDLE));
                    } else {
                        progress = Progress::AfterAnyChange;
                    }
                }
            }
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.history.lock().unwatch(self.id);
    }
}
