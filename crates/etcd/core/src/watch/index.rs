//! Finds the watchers of a key without looking at the others.

use super::Address;
use crate::KeyRange;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Watchers by the common prefix of their range. A search costs one lookup for each length of prefix in use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Index(BTreeMap<usize, BTreeMap<Bytes, BTreeSet<Address>>>);

impl Index {
    pub(super) fn insert(&mut self, range: &KeyRange, watcher: Address) {
        let stem = range.stem();
        let stems = self.0.entry(stem.len()).or_default();
        stems.entry(stem).or_default().insert(watcher);
    }

    pub(super) fn remove(&mut self, range: &KeyRange, watcher: Address) {
        let stem = range.stem();
        let stems = self.0.entry(stem.len()).or_default();
        let watchers = stems.entry(stem.clone()).or_default();
        watchers.remove(&watcher);
        if watchers.is_empty() {
            stems.remove(&stem);
        }
        if stems.is_empty() {
            self.0.remove(&stem.len());
        }
    }

    /// All watchers whose range contains `key`, and perhaps some others.
    pub(super) fn candidates(&self, key: &[u8]) -> impl Iterator<Item = Address> {
        let lengths = self.0.range(..=key.len());
        let found = lengths.filter_map(|(length, stems)| stems.get(&key[..*length]));
        found.flatten().copied()
    }
}
