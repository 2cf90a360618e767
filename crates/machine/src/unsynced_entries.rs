//! Which of a node's newest records only change the end of its log; see [`Effects::persist_entries`](crate::Effects::persist_entries).

use std::collections::VecDeque;
use std::ops::Range;

/// Describes the batches that were written after the last batch with an ordinary record, and are not durable yet.
///
/// Both fields of the suffixes increase from the oldest to the newest.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnsyncedEntries(VecDeque<Suffix>);

/// All records after the first `records_before` leave the log's entries up to the index `after` as they are.
#[derive(Clone, Copy, Debug)]
struct Suffix {
    records_before: u64,
    after: u64,
}

impl UnsyncedEntries {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a batch that follows `records_before` records. It changes only the entries after the index `after`, or
    /// anything if that is `None`.
    pub(crate) fn add(&mut self, mut records_before: u64, after: Option<u64>) {
        let Some(after) = after else {
            return self.0.clear();
        };
        // The batch may replace entries of earlier batches, as when a follower's log is truncated.
        while let Some(earlier) = self.0.pop_back_if(|earlier| earlier.after >= after) {
            records_before = earlier.records_before;
        }
        self.0.push_back(Suffix {
            records_before,
            after,
        });
    }

    /// Forgets the batches among the first `durable` of `absorbed` records.
    pub(crate) fn synced(&mut self, durable: u64, absorbed: u64) {
        while !self.is_empty()
            && self.0.get(1).map_or(absorbed, |next| next.records_before) <= durable
        {
            self.0.pop_front();
        }
    }

    /// The number of records, of `absorbed` in all, that an output about the entries up to `index` relies on. Also returns
    /// a range of indices, starting at `index`, that need the same number of records.
    pub(crate) fn needed_for(&self, index: u64, absorbed: u64) -> (u64, Range<u64>) {
        let unrelated = self.0.partition_point(|suffix| suffix.after < index);
        match self.0.get(unrelated) {
            Some(suffix) => (suffix.records_before, index..suffix.after.saturating_add(1)),
            None => (absorbed, index..u64::MAX),
        }
    }

    /// The suffixes with their records counted from the first `durable`, for comparing gates.
    pub(crate) fn outstanding(&self, durable: u64) -> impl Iterator<Item = (u64, u64)> {
        let suffixes = self.0.iter();
        suffixes.map(move |suffix| (suffix.records_before.saturating_sub(durable), suffix.after))
    }
}
