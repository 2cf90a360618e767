//! A sorted map for keys that mostly arrive in ascending order.

use std::fmt;
use std::hash::{Hash, Hasher};

/// A map that compares, hashes and prints like a `BTreeMap`, but is faster to search: all keys are in one array, whose binary
/// search needs no branches and few cache lines. Inserting a key below the greatest one takes linear time.
#[derive(Clone)]
pub(crate) struct SortedMap<K, V> {
    keys: Vec<K>,
    /// The value of each key; `None` after its removal. At most half of the values are `None`.
    values: Vec<Option<V>>,
    len: usize,
    /// The position after the one that [`SortedMap::get_mut`] has found last. It is only a hint.
    next: usize,
}

impl<K: Ord, V> SortedMap<K, V> {
    pub(crate) fn new() -> Self {
        SortedMap {
            keys: Vec::new(),
            values: Vec::new(),
            len: 0,
            next: 0,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let all = self.keys.iter().zip(&self.values);
        all.filter_map(|(key, value)| Some((key, value.as_ref()?)))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.values[self.keys.binary_search(key).ok()?].as_ref()
    }

    /// Needs no search if the keys are used in ascending order, as by callers that are answered together and write again.
    #[inline]
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let at = match self.keys.get(self.next) == Some(key) {
            true => self.next,
            false => self.keys.binary_search(key).ok()?,
        };
        self.next = at + 1;
        self.values[at].as_mut()
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let at = self.keys.binary_search(&key).unwrap_or_else(|at| {
            self.keys.insert(at, key);
            self.values.insert(at, None);
            at
        });
        self.len += usize::from(self.values[at].replace(value).is_none());
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Ok(at) = self.keys.binary_search(key) {
            self.len -= usize::from(self.values[at].take().is_some());
        }
        if self.keys.len() > 2 * self.len {
            let mut is_present = self.values.iter().map(Option::is_some);
            self.keys.retain(|_| is_present.next() == Some(true));
            self.values.retain(Option::is_some);
        }
    }
}

impl<K: Ord, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().eq(other.iter())
    }
}

impl<K: Ord, V: Eq> Eq for SortedMap<K, V> {}

impl<K: Ord + Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len);
        self.iter().for_each(|item| item.hash(state));
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    #[test]
    fn the_map_behaves_like_a_btree_map() {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let (mut map, mut expected) = (SortedMap::new(), BTreeMap::new());
        let (mut had_gaps, mut was_compacted) = (false, false);
        for step in 0..4000_u64 {
            let (random, slots) = (hasher.hash_one(step), map.keys.len());
            let key = random % 40;
            // Phases of growth and of removal take turns.
            if (random >> 32) % 4 < 1 + step / 200 % 2 * 2 {
                map.insert(key, step);
                expected.insert(key, step);
            } else {
                map.remove(&key);
                expected.remove(&key);
            }
            had_gaps |= map.keys.len() > map.len();
            was_compacted |= map.keys.len() < slots;
            assert!(map.keys.len() <= 2 * expected.len());
            assert_eq!(map.get(&(step % 40)), expected.get(&(step % 40)));
            assert_eq!(map.get_mut(&key), expected.get_mut(&key));
            assert_eq!(format!("{map:?}"), format!("{expected:?}"));
            assert_eq!(hasher.hash_one(&map), hasher.hash_one(&expected));
            let mut without_gaps = SortedMap::new();
            for (key, value) in &expected {
                without_gaps.insert(*key, *value);
            }
            assert_eq!(map, without_gaps);
            without_gaps.insert(key, u64::MAX);
            assert_ne!(map, without_gaps);
        }
        assert!(had_gaps && was_compacted);
    }
}
