//! The counters of a member. `api/metrics.rs` prints them.

use crate::services;
use parking_lot::Mutex;
use quorate::protocol::storage::Durations;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;
use tonic::Code;

/// The calls of one method.
#[derive(Clone, Default)]
pub(crate) struct Calls {
    pub(crate) started: u64,
    pub(crate) by_code: [u64; 17],
    pub(crate) times: Durations,
}

/// The bytes of the clients' connections, within TLS.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) received: AtomicU64,
    pub(crate) sent: AtomicU64,
}

/// The numbers that no other part keeps.
pub(crate) struct Metrics {
    /// In the order of [`services::methods`].
    pub(crate) calls: Vec<Arc<Mutex<Calls>>>,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) pending_commands: AtomicU64,
    pub(crate) failed_commands: AtomicU64,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) watchers: AtomicU64,
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics {
            calls: services::methods().map(|_| Arc::default()).collect(),
            traffic: Arc::default(),
            pending_commands: AtomicU64::new(0),
            failed_commands: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            watchers: AtomicU64::new(0),
        }
    }
}

/// A call in progress. It is counted with its code when it is dropped.
pub(crate) struct Call {
    calls: Arc<Mutex<Calls>>,
    began: Instant,
    pub(crate) code: Code,
}

impl Drop for Call {
    fn drop(&mut self) {
        let (time, mut calls) = (self.began.elapsed(), self.calls.lock());
        calls.by_code[self.code as usize] += 1;
        calls.times.record(time);
    }
}

/// Counts a command as pending until it is dropped.
pub(crate) struct Pending<'a>(&'a AtomicU64);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Metrics {
    pub(crate) fn begin_command(&self) -> Pending<'_> {
        self.pending_commands.fetch_add(1, Ordering::Relaxed);
        Pending(&self.pending_commands)
    }

    pub(crate) fn begin_call(&self, method: usize) -> Call {
        self.calls[method].lock().started += 1;
        Call {
            calls: self.calls[method].clone(),
            began: Instant::now(),
            code: Code::Cancelled,
        }
    }
}
