//! The bytes that may wait in a queue which itself only counts messages.

use crate::sync::{AtomicU64, Ordering};

/// Limits the bytes of the messages that wait in a queue.
///
/// The budget only counts. The queue makes a message's bytes visible to the receiver, so the atomic operations here
/// need no memory ordering.
pub struct Budget {
    waiting_bytes: AtomicU64,
    limit_bytes: u64,
}

impl Budget {
    /// A budget of `limit_bytes`, all of it free.
    pub fn new(limit_bytes: u64) -> Self {
        Budget {
            waiting_bytes: AtomicU64::new(0),
            limit_bytes,
        }
    }

    /// Calls `queue` to enqueue a message of `bytes`, unless that exceeds the budget. Returns whether the message was
    /// queued: `queue` may refuse, too.
    ///
    /// A message longer than the whole budget gets through when it is alone; otherwise it never would.
    pub fn admit(&self, bytes: u64, queue: impl FnOnce() -> bool) -> bool {
        let room = |waiting: u64| {
            let after = waiting.checked_add(bytes)?;
            (waiting == 0 || after <= self.limit_bytes).then_some(after)
        };
        // In one step: a message that is refused must not take, for a moment, the room of one that fits.
        let (order, waiting) = (Ordering::Relaxed, &self.waiting_bytes);
        if waiting.fetch_update(order, order, room).is_err() {
            return false;
        }
        // Counted before it is queued, as whoever takes it may do so, and give back, at once.
        let queued = queue();
        if !queued {
            self.give_back(bytes);
        }
        queued
    }

    /// Returns `bytes` to the budget when messages leave the queue.
    pub fn give_back(&self, bytes: u64) {
        self.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}
