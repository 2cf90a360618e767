//! The pace of clients that work in the background.

use crate::wait::deadline;
use quorate_lockstep::is_simulated;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The longest pause of a client for which the test does not wait.
const PAUSE_MS_MAX: u64 = 500;

/// The count of some clients' operations.
///
/// Computing takes no virtual time, so a client that never pauses would make each simulated second cost many real ones. In a
/// simulation, clients therefore work at full speed only during [`Progress::more`]. A fault that follows that call finds
/// operations under way.
#[derive(Debug, Default)]
pub struct Progress {
    count: AtomicUsize,
    is_awaited: AtomicBool,
    is_stopped: AtomicBool,
    /// Ends the clients' pauses.
    resumed: Notify,
    recorded: Notify,
}

impl Progress {
    /// Waits until a client may begin its next operation. Returns false if the client must end instead.
    pub async fn proceed(&self) -> bool {
        let resumed = self.resumed.notified();
        if !self.is_awaited.load(SeqCst) && !self.is_stopped.load(SeqCst) && is_simulated() {
            let pause = Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX));
            // The error is the end of the pause.
            let _ = timeout(pause, resumed).await;
        }
        !self.is_stopped.load(SeqCst)
    }

    /// Counts an operation.
    pub fn record(&self) {
        self.count.fetch_add(1, SeqCst);
        self.recorded.notify_one();
    }

    /// The number of operations so far.
    pub fn count(&self) -> usize {
        self.count.load(SeqCst)
    }

    /// Waits for `count` further operations. Only one task may wait at a time.
    ///
    /// # Panics
    ///
    /// If they take longer than [`deadline`].
    pub async fn more(&self, count: usize) {
        let (target, deadline) = (self.count() + count, deadline());
        self.is_awaited.store(true, SeqCst);
        self.resumed.notify_waiters();
        let all = async {
            while self.count() < target {
                self.recorded.notified().await;
            }
        };
        assert!(
            timeout(deadline, all).await.is_ok(),
            "after {deadline:?}, {} of {count} operations are missing",
            target.saturating_sub(self.count())
        );
        self.is_awaited.store(false, SeqCst);
    }

    /// Lets the clients end after their present operations.
    pub fn stop(&self) {
        self.is_stopped.store(true, SeqCst);
        self.resumed.notify_waiters();
    }
}
