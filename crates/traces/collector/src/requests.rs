//! Requests in memory, and their total memory use.
//!
//! Assembly counts open spans. A request is in memory whole for as long as one of its spans is open, so it can take
//! much more than that. Requests are therefore counted themselves, and those that stay for long are released: the spans
//! that are still open are copied out of them, a portion of requests at a time. So at no time is more than a portion in
//! memory twice, however many traces begin to wait at the same moment, as they do after a start.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_assembly::Millis;

use crate::held::Held;

/// Requests that are given up together, in bytes.
const PORTION_BYTES: u64 = 8 << 20;

/// Requests are given up at most about so often, so that a trace with spans in each of them is not gone through for
/// every single one.
const PAUSE_MS: u64 = 1_000;

/// All requests with open spans.
#[derive(Debug, Default)]
pub struct Requests {
    bytes: AtomicU64,
    /// Those with spans of several traces, by the time of their arrival.
    mixed: Mutex<VecDeque<(Millis, Weak<Held>)>>,
}

impl Requests {
    /// Counts `bytes` until the share is dropped.
    pub(crate) fn share(self: &Arc<Self>, bytes: u64) -> Share {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Share {
            requests: Arc::clone(self),
            bytes,
        }
    }

    /// Memory of all of them, copies included.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether a remembered request has not been taken yet.
    pub fn has_mixed(&self) -> bool {
        !self.mixed.lock().is_empty()
    }

    /// Remembers a request with spans of several traces.
    pub(crate) fn remember(&self, now: Millis, held: &Arc<Held>) {
        let mut mixed = self.mixed.lock();
        while mixed
            .front()
            .is_some_and(|(_, held)| held.strong_count() == 0)
        {
            mixed.pop_front();
        }
        mixed.push_back((now, Arc::downgrade(held)));
    }

    /// Takes the oldest of those that have been there for `stay_ms`, up to a portion.
    pub(crate) fn take_old(&self, now: Millis, stay_ms: u64) -> Vec<Arc<Held>> {
        let mut mixed = self.mixed.lock();
        let mut taken = Vec::new();
        let mut bytes = 0;
        let pause = if stay_ms == 0 { 0 } else { PAUSE_MS };
        let is_time = |(since, _): &(Millis, _)| now >= since.after(stay_ms + pause);
        if !mixed.front().is_some_and(is_time) {
            return taken;
        }
        while bytes < PORTION_BYTES
            && let Some((_, held)) = mixed.pop_front_if(|(since, _)| now >= since.after(stay_ms))
        {
            if let Some(held) = held.upgrade() {
                bytes += held.bytes();
                taken.push(held);
            }
        }
        taken
    }
}

/// The memory reserved for one request, or one copy.
#[derive(Debug)]
pub(crate) struct Share {
    requests: Arc<Requests>,
    bytes: u64,
}

impl Share {
    pub(crate) fn requests(&self) -> &Arc<Requests> {
        &self.requests
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.requests.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
