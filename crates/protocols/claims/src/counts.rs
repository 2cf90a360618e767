//! Counters that are derived from the state, so that a request need not walk a collection.

use rpds::RedBlackTreeMapSync as Map;
use std::ops::Range;

/// A multiset. It has no entries with a count of zero, so equal multisets have equal hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counts(Map<u64, u32>);

impl Counts {
    pub(crate) fn add(&mut self, key: u64) {
        let count = self.0.get(&key).map_or(1, |count| count + 1);
        self.0.insert_mut(key, count);
    }

    pub(crate) fn remove(&mut self, key: u64) {
        match self.0.get(&key).copied() {
            None => {}
            Some(1) => _ = self.0.remove_mut(&key),
            Some(count) => self.0.insert_mut(key, count - 1),
        }
    }

    pub(crate) fn contains(&self, key: u64) -> bool {
        self.0.contains_key(&key)
    }

    /// The counts of the keys in `range`.
    pub(crate) fn within(&self, range: Range<u64>) -> impl Iterator<Item = u32> {
        self.0.range(range).map(|(_, count)| *count)
    }
}
