//! A cache of small values that all threads share without locks. Forgetting a value costs only time.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The numbers of slots as the cache grows: 1, 4 and 16 megabytes. Other threads may still read a smaller
/// table, so all are kept.
const SIZES: [usize; 3] = [1 << 17, 1 << 19, 1 << 21];
/// The bits of a slot that hold its value plus one. The slot's position implies these bits of its key.
const VALUE: u64 = 0xffff;

/// The kinds of result that a search caches. The keys of one subject are neighbours, so they mostly share a cache line.
#[derive(Clone, Copy)]
pub(super) enum Fact {
    /// The bound that a core exceeds, if any.
    Bound,
    /// The offers of a core.
    Offers,
    /// A core and its permutations are within the bounds, and decide no open property.
    Quiet,
    /// A core and its permutations are beyond the bounds, and violate no invariant.
    Harmless,
    /// The permutations of a core have the same offers.
    Mirrored,
    Dead,
    Backed,
    Consumed,
}

impl Fact {
    /// The key of this fact about the subject with this hash.
    #[inline]
    pub(super) fn of(self, subject: u64) -> u64 {
        subject ^ self as u64
    }
}

/// Values below 65 535, by hashes of 64 bits. A new value replaces the one in its slot.
pub(crate) struct Cache {
    tables: [OnceLock<Box<[AtomicU64]>>; SIZES.len()],
    /// The index of the table in use.
    current: AtomicUsize,
}

fn empty(size: usize) -> Box<[AtomicU64]> {
    (0..size).map(|_| AtomicU64::new(0)).collect()
}

impl Cache {
    pub(crate) fn new() -> Self {
        Cache {
            tables: [empty(SIZES[0]).into(), OnceLock::new(), OnceLock::new()],
            current: AtomicUsize::new(0),
        }
    }

    #[inline]
    fn table(&self, index: usize) -> &[AtomicU64] {
        self.tables[index].get().expect("a table in use")
    }

    #[inline]
    fn slot(&self, key: u64) -> &AtomicU64 {
        let table = self.table(self.current.load(Ordering::Acquire));
        &table[key as usize & (table.len() - 1)]
    }

    /// If this returns a value, the caller also sees all that a thread has written before it inserted that value.
    #[inline]
    pub(crate) fn get(&self, key: u64) -> Option<u32> {
        let slot = self.slot(key).load(Ordering::Acquire);
        let value = ((slot & VALUE) as u32).checked_sub(1);
        value.filter(|_| (slot ^ key) & !VALUE == 0)
    }

    /// Does nothing if the value is too large.
    #[inline]
    pub(crate) fn insert(&self, key: u64, value: u32) {
        if u64::from(value) < VALUE {
            let slot = key & !VALUE | (u64::from(value) + 1);
            self.slot(key).store(slot, Ordering::Release);
        }
    }

    /// Grows the cache if it has fewer slots than this, and is not at its largest size.
    #[inline]
    pub(crate) fn reserve(&self, slots: usize) {
        let current = self.current.load(Ordering::Acquire);
        if slots > SIZES[current] && current + 1 < SIZES.len() {
            self.grow(current);
        }
    }

    #[cold]
    fn grow(&self, current: usize) {
        self.tables[current + 1].get_or_init(|| {
            let larger = empty(SIZES[current + 1]);
            for (position, slot) in self.table(current).iter().enumerate() {
                let slot = slot.load(Ordering::Acquire);
                let key = slot & !VALUE | position as u64 & VALUE;
                if slot != 0 {
                    larger[key as usize % larger.len()].store(slot, Ordering::Release);
                }
            }
            larger
        });
        self.current.fetch_max(current + 1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::mix;

    #[test]
    fn values_survive_growth_and_belong_to_one_key() {
        let cache = Cache::new();
        let key = |value: u32| mix(value.into());
        (0..1000).for_each(|value| cache.insert(key(value), value));
        let values = || Vec::from_iter((0..1000).map(|value| cache.get(key(value))));
        let before = values();
        assert!(before.iter().flatten().count() > 980);
        assert!((0..).zip(&before).all(|(at, got)| got.unwrap_or(at) == at));
        for _ in SIZES {
            cache.reserve(usize::MAX);
            assert_eq!(values(), before);
        }
        assert!((0..64).all(|bit| cache.get(key(999) ^ 1 << bit).is_none()));
        cache.insert(key(5000), 65_535);
        assert_eq!(cache.get(key(5000)), None);
    }
}
