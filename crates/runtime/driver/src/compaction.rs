//! Log compaction: when to rewrite the log of a machine that [restates](quorate_machine::Machine::restate) its records.
//!
//! All groups of a node share the files of its log, and a file is deleted when nobody needs anything in it. So what counts
//! is not how much a group has written, but how much cannot be deleted because of it: a group with a single old record may
//! hold back all the rest.

use std::time::Duration;
use tokio::time::Instant;

/// How often a driver looks how much its group holds back.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Nothing is restated for less: one file of the log.
pub(crate) const HELD_BACK_BYTES_MIN: u64 = 64 << 20;

/// A group may hold back so many times the bytes that it needs: a higher number writes less, a lower one keeps less.
const HELD_BACK_PER_NEEDED: u64 = 4;

/// Bytes of records that are restated at once, to which the last ones may add: the node's other records wait for no more.
/// Tests see every record apart.
pub(crate) const PART_BYTES: u64 = if cfg!(test) { 1 } else { 1 << 20 };

/// Records that can only be restated together have at most so many bytes: less than the log takes in a batch.
pub(crate) const FIRST_BYTES_MAX: usize = 56 << 20;

/// Restating waits until it would leave this many times its own size free on the disk.
const FREE_PER_RESTATED: u64 = 3;

/// When to restate, and how far it is.
pub(crate) struct Compaction<R> {
    look_at: Instant,
    /// A group that holds back so much restates what it needs.
    due_bytes: u64,
    pub(crate) restated: Option<Restated<R>>,
}

/// Progress of restating a machine's records.
pub(crate) struct Restated<R> {
    /// The batch with which it begins.
    pub(crate) first: Option<u64>,
    /// The latest record.
    pub(crate) last: Option<R>,
    /// Bytes of records so far.
    pub(crate) bytes: u64,
    /// Records that the log had been given with these: once they are durable, there may be more.
    pub(crate) appended: u64,
}

impl<R> Default for Restated<R> {
    fn default() -> Self {
        Restated {
            first: None,
            last: None,
            bytes: 0,
            appended: 0,
        }
    }
}

impl<R> Restated<R> {
    /// Whether a disk with so much space takes more.
    pub(crate) fn fits(&self, free_bytes: u64) -> bool {
        free_bytes / FREE_PER_RESTATED >= self.bytes
    }
}

impl<R> Compaction<R> {
    pub(crate) fn new(now: Instant) -> Self {
        Compaction {
            look_at: now + LOOK_EVERY,
            due_bytes: HELD_BACK_BYTES_MIN,
            restated: None,
        }
    }

    /// When to look next.
    pub(crate) fn look_at(&self) -> Instant {
        self.look_at
    }

    /// Whether it is time to look.
    pub(crate) fn looks(&mut self, now: Instant) -> bool {
        let looks = now >= self.look_at;
        if looks {
            self.look_at = now + LOOK_EVERY;
        }
        looks
    }

    /// Whether a group that holds back so much restates what it needs.
    pub(crate) fn is_due(&self, held_back_bytes: u64) -> bool {
        held_back_bytes >= self.due_bytes
    }

    /// Postpones compaction until the group holds back twice as many bytes.
    pub(crate) fn put_off(&mut self) {
        self.due_bytes = self.due_bytes.saturating_mul(2);
    }

    /// Everything is restated, in so many bytes.
    pub(crate) fn complete(&mut self, bytes: u64) {
        self.due_bytes = HELD_BACK_BYTES_MIN.max(HELD_BACK_PER_NEEDED.saturating_mul(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_hold_back_a_multiple_of_what_it_needs() {
        let mut compaction = Compaction::<()>::new(Instant::now());
        assert!(!compaction.is_due(HELD_BACK_BYTES_MIN - 1));
        assert!(compaction.is_due(HELD_BACK_BYTES_MIN));
        compaction.complete(HELD_BACK_BYTES_MIN);
        assert!(!compaction.is_due(4 * HELD_BACK_BYTES_MIN - 1));
        assert!(compaction.is_due(4 * HELD_BACK_BYTES_MIN));
        compaction.put_off();
        assert!(!compaction.is_due(8 * HELD_BACK_BYTES_MIN - 1));
        assert!(compaction.is_due(8 * HELD_BACK_BYTES_MIN));
    }

    #[test]
    fn it_is_looked_now_and_then() {
        let start = Instant::now();
        let mut compaction = Compaction::<()>::new(start);
        assert!(!compaction.looks(start));
        assert!(compaction.looks(start + LOOK_EVERY));
        assert!(!compaction.looks(start + LOOK_EVERY));
        assert_eq!(compaction.look_at(), start + 2 * LOOK_EVERY);
    }
}
