//! The pace of clients that work in the background.

use crate::wait::deadline;
use quorate_lockstep::is_simulated;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The longest pause of a client for which the test does not wait.
const PAUSE_MS_MAX: u64 = 100;

/// Short, because the clients work at full speed until the test has seen their count.
const POLL: Duration = Duration::from_millis(2);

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
}

impl Progress {
    /// Waits until a client may begin its next operation. Returns false if the client must end instead.
    pub async fn proceed(&self) -> bool {
        if !self.is_awaited.load(SeqCst) && is_simulated() {
            sleep(Duration::from_millis(rand::random_range(0..PAUSE_MS_MAX))).await;
        }
        !self.is_stopped.load(SeqCst)
    }

    /// Counts an operation.
    pub fn record(&self) {
        self.count.fetch_add(1, SeqCst);
    }

    /// The number of operations so far.
    pub fn count(&self) -> usize {
        self.count.load(SeqCst)
    }

    /// Waits for `count` further operations.
    ///
    /// # Panics
    ///
    /// If they take longer than [`deadline`].
    pub async fn more(&self, count: usize) {
        let (target, began, deadline) = (self.count() + count, Instant::now(), deadline());
        self.is_awaited.store(true, SeqCst);
        while let missing @ 1.. = target.saturating_sub(self.count()) {
            let is_in_time = began.elapsed() < deadline;
            assert!(
                is_in_time,
                "after {deadline:?}, {missing} of {count} operations are missing"
            );
            sleep(POLL).await;
        }
        self.is_awaited.store(false, SeqCst);
    }

    /// Lets the clients end after their present operations.
    pub fn stop(&self) {
        self.is_stopped.store(true, SeqCst);
    }
}
