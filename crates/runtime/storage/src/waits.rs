//! How long writes wait for the disk, so that a hung or slow disk can be reported while it is hung.

use crate::{Durations, RecordLog};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The writer's current and previous piece of work. Each consists of all writes that were queued when it began.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    times: Mutex<Times>,
    is_probe_wanted: AtomicBool,
}

#[derive(Debug, Default)]
struct Times {
    began: Option<Instant>,
    latest: Duration,
    all: Durations,
}

impl Waits {
    pub(crate) fn begin(&self) {
        self.times.lock().began = Some(Instant::now());
    }

    /// Ends the current work. Its duration says something about the disk only if it `has_synced`.
    pub(crate) fn end(&self, has_synced: bool) {
        let mut times = self.times.lock();
        if let Some(began) = times.began.take().filter(|_| has_synced) {
            let duration = began.elapsed();
            times.latest = duration;
            times.all.record(duration);
        }
    }

    /// Whether [`RecordLog::probe_disk`] was called since the previous call of this function.
    pub(crate) fn take_probe(&self) -> bool {
        self.is_probe_wanted.swap(false, Ordering::Relaxed)
    }
}

impl RecordLog {
    /// The age of the oldest write that is not synced yet, counted from when the writer took it; zero if there is none.
    pub fn pending_sync_age(&self) -> Duration {
        let began = self.shared().waits.times.lock().began;
        began.map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// The time that the latest completed writes took, including their sync.
    pub fn latest_sync_time(&self) -> Duration {
        self.shared().waits.times.lock().latest
    }

    /// All values of [`RecordLog::latest_sync_time`] since the log was opened.
    pub fn sync_times(&self) -> Durations {
        self.shared().waits.times.lock().all.clone()
    }

    /// Makes the writer sync within a second even if nothing is appended, so that [`RecordLog::pending_sync_age`] reveals
    /// a hung disk under an idle log. The log does not grow. Never waits.
    pub fn probe_disk(&self) {
        let waits = &self.shared().waits;
        waits.is_probe_wanted.store(true, Ordering::Relaxed);
    }
}
