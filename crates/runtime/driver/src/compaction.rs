//! Log compaction: when to rewrite the log of a machine that implements [`compact`](quorate_machine::Machine::compact).
//!
//! All groups of a node share the files of its log, and a file is deleted when nobody needs anything in it. So what counts
//! is not how much a group has written, but how much cannot be deleted because of it: a group with a single old record may
//! hold back all the rest.

use std::time::Duration;
use tokio::time::Instant;

/// How often a driver looks how much its group holds back.
pub(crate) const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A group that holds back less than this is not compacted. The file with its first record does not count, so it is
/// compacted at most once for each file of the log.
pub(crate) const HELD_BACK_BYTES_MIN: u64 = 16 << 20;

/// A group may hold back so many times the bytes that it needs: a higher number writes less, a lower one keeps less.
const HELD_BACK_PER_NEEDED: u64 = 4;

/// Bytes of records that are written at once, to which the last ones may add: the node's other records wait for no more.
/// Tests see every record apart.
pub(crate) const PART_BYTES: u64 = if cfg!(test) { 1 } else { 1 << 20 };

/// The limit on the first records of a compaction, which are written together: less than the log takes in a batch.
pub(crate) const FIRST_BYTES_MAX: usize = 56 << 20;

/// Compaction waits until it would leave this many times its own size free on the disk.
const FREE_PER_COMPACTED: u64 = 3;

/// The schedule and the progress of log compaction.
pub(crate) struct Compaction<R> {
    look_at: Instant,
    /// A group that holds back this many bytes is compacted.
    due_bytes: u64,
    pub(crate) progress: Option<Progress<R>>,
}

/// The progress of one compaction.
pub(crate) struct Progress<R> {
    /// The batch with which it begins.
    pub(crate) first: Option<u64>,
    /// The latest record.
    pub(crate) last: Option<R>,
    /// Bytes of records so far.
    pub(crate) bytes: u64,
    /// Records that the log had been given with these: once they are durable, there may be more.
    pub(crate) appended: u64,
}

impl<R> Default for Progress<R> {
    fn default() -> Self {
        Progress {
            first: None,
            last: None,
            bytes: 0,
            appended: 0,
        }
    }
}

impl<R> Progress<R> {
    /// Whether a disk with so much space takes more.
    pub(crate) fn fits(&self, free_bytes: u64) -> bool {
        free_bytes / FREE_PER_COMPACTED >= self.bytes
    }
}

impl<R> Compaction<R> {
    pub(crate) fn new(now: Instant) -> Self {
        Compaction {
            look_at: now + LOOK_EVERY,
            due_bytes: HELD_BACK_BYTES_MIN,
            progress: None,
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

    /// Whether a group that holds back this many bytes should be compacted.
    pub(crate) fn is_due(&self, held_back_bytes: u64) -> bool {
        held_back_bytes >= self.due_bytes
    }

    /// Postpones compaction until the group holds back twice as many bytes.
    pub(crate) fn put_off(&mut self) {
        self.due_bytes = self.due_bytes.saturating_mul(2);
    }

    /// Records that a compaction is complete and has written `bytes`.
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
