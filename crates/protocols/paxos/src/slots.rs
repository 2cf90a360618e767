//! Allocation of slots. A slot is a small number that stands for a key in a timer, while the node proposes or reads the
//! key.

use crate::Slot;
use std::collections::{BTreeMap, BTreeSet};

/// The table of slots: small numbers that stand for keys in timers. Each key that the node is proposing or reading has
/// one slot. A new key gets the lowest free number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Slots<K> {
    keys: BTreeMap<Slot, K>,
    /// Slot numbers that were used before and can be reused. The set is cleared when no slot is in use.
    free: BTreeSet<Slot>,
}

impl<K> Default for Slots<K> {
    fn default() -> Self {
        Slots {
            keys: BTreeMap::new(),
            free: BTreeSet::new(),
        }
    }
}

impl<K> Slots<K> {
    /// Returns the key that `slot` stands for, or `None` if the slot is free.
    pub(crate) fn key(&self, slot: Slot) -> Option<&K> {
        self.keys.get(&slot)
    }

    /// Allocates a slot for `key`, or returns `None` if `limit` slots are in use.
    pub(crate) fn take(&mut self, key: K, limit: u32) -> Option<Slot> {
        if self.keys.len() >= limit as usize {
            return None;
        }
        // Slots are numbered consecutively from 0, so the next new number is the count of used and free slots.
        let next = (self.keys.len() + self.free.len()) as u32;
        let slot = self.free.pop_first().unwrap_or(Slot(next));
        self.keys.insert(slot, key);
        Some(slot)
    }

    pub(crate) fn release(&mut self, slot: Slot) {
        if self.keys.remove(&slot).is_some() {
            self.free.insert(slot);
        }
        if self.keys.is_empty() {
            self.free.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn take_returns_the_lowest_free_slot_up_to_the_limit() {
        let mut slots = Slots::default();
        assert_eq!(slots.take('a', 2), Some(Slot(0)));
        assert_eq!(slots.take('b', 2), Some(Slot(1)));
        assert_eq!(slots.take('c', 2), None);
        slots.release(Slot(0));
        slots.release(Slot(0)); // Releasing a slot twice has no further effect.
        assert_eq!(slots.key(Slot(0)), None);
        assert_eq!(slots.take('c', 2), Some(Slot(0)));
        assert_eq!(slots.key(Slot(0)), Some(&'c'));
        assert_eq!(slots.take('d', 3), Some(Slot(2)));
    }

    #[test]
    fn releasing_all_slots_restores_the_initial_state() {
        let mut slots = Slots::default();
        for key in ['a', 'b', 'c'] {
            slots.take(key, 8);
        }
        for slot in [2, 0, 1] {
            slots.release(Slot(slot));
        }
        assert_eq!(slots, Slots::default());
    }
}
