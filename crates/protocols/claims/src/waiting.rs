//! The claims that wait for a name, and the position of each among them.
//!
//! A claim can leave from the middle of a queue, and the map cannot find the rank of a key. So a long queue counts its
//! claims in blocks of 64 log entries, in blocks of 64 such blocks, and so on. A position is the sum of fewer than 64
//! counts on each level but the highest, whose blocks have 16 million entries each.

use crate::counts::Counts;
use rpds::RedBlackTreeMapSync as Map;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

const BLOCK_BITS: usize = 6;
const LEVELS: usize = 4;

/// A queue is walked until it first exceeds this length, so a lock with little contention needs no counts.
const WALKED_MAX: usize = 64;

/// Claims by the entry that asked for them.
#[derive(Clone, Debug)]
pub(crate) struct Waiting<T> {
    claims: Map<u64, T>,
    /// The numbers of claims in the blocks of each level, beginning with the smallest blocks.
    levels: Option<Box<[Counts; LEVELS]>>,
}

/// The block of the entry `at` on `level`.
fn block(at: u64, level: usize) -> u64 {
    at >> (BLOCK_BITS * (level + 1))
}

fn count(levels: &mut [Counts; LEVELS], at: u64, change: fn(&mut Counts, u64)) {
    for (level, counts) in levels.iter_mut().enumerate() {
        change(counts, block(at, level));
    }
}

impl<T> Waiting<T> {
    pub(crate) fn insert_mut(&mut self, at: u64, claim: T) {
        self.remove_mut(&at);
        self.claims.insert_mut(at, claim);
        if let Some(levels) = &mut self.levels {
            count(levels, at, Counts::add);
        } else if self.claims.size() > WALKED_MAX {
            let levels = self.levels.insert(Box::default());
            for at in self.claims.keys() {
                count(levels, *at, Counts::add);
            }
        }
    }

    /// Returns whether there was such a claim.
    pub(crate) fn remove_mut(&mut self, at: &u64) -> bool {
        let existed = self.claims.remove_mut(at);
        if existed && let Some(levels) = &mut self.levels {
            count(levels, *at, Counts::remove);
        }
        existed
    }

    /// The number of claims that were asked for before the entry `at`.
    pub(crate) fn ahead_of(&self, at: u64) -> u32 {
        self.counts_ahead_of(at).sum()
    }

    /// The sizes of disjoint groups that together have all claims before `at`.
    fn counts_ahead_of(&self, at: u64) -> impl Iterator<Item = u32> {
        let first_sibling = |number: u64| number >> BLOCK_BITS << BLOCK_BITS;
        let levels = self.levels.iter().flat_map(|levels| levels.iter());
        let blocks = levels.enumerate().flat_map(move |(level, counts)| {
            let own = block(at, level);
            let is_highest = level + 1 == LEVELS;
            counts.within(if is_highest { 0 } else { first_sibling(own) }..own)
        });
        let uncounted = self.levels.as_ref().map_or(0, |_| first_sibling(at));
        self.claims.range(uncounted..at).map(|_| 1).chain(blocks)
    }
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Waiting {
            claims: Map::default(),
            levels: None,
        }
    }
}

impl<T> Deref for Waiting<T> {
    type Target = Map<u64, T>;

    fn deref(&self) -> &Self::Target {
        &self.claims
    }
}

/// Equality and hash are those of the claims: whether a short queue has counts depends on its history.
impl<T: PartialEq> PartialEq for Waiting<T> {
    fn eq(&self, other: &Self) -> bool {
        self.claims == other.claims
    }
}

impl<T: Eq> Eq for Waiting<T> {}

impl<T: Hash> Hash for Waiting<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.claims.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::hash::DefaultHasher;

    fn queue(entries: impl IntoIterator<Item = u64>) -> Waiting<()> {
        let mut queue = Waiting::default();
        entries.into_iter().for_each(|at| queue.insert_mut(at, ()));
        queue
    }

    #[test]
    fn a_position_in_a_long_queue_takes_few_steps() {
        for stride in [1, 1000] {
            let queue = queue((0..4000).map(|number| number * stride));
            for ahead in [2000, 3999] {
                let at = u64::from(ahead) * stride;
                assert_eq!(queue.ahead_of(at), ahead);
                let steps = queue.counts_ahead_of(at).count();
                assert!(steps < 128, "{steps} steps for {ahead} claims");
            }
        }
    }

    #[test]
    fn a_queue_that_was_long_equals_one_that_never_was() {
        let (mut shrunk, short) = (queue(0..100), queue(98..100));
        assert!((0..98).all(|at| shrunk.remove_mut(&at)));
        assert_eq!(shrunk, short);
        let [shrunk, short] = [shrunk, short].map(|queue| {
            let mut hasher = DefaultHasher::new();
            queue.hash(&mut hasher);
            hasher.finish()
        });
        assert_eq!(shrunk, short);
    }

    /// Entries of all magnitudes, so that they share blocks on every level.
    fn entries() -> impl Strategy<Value = u64> {
        let bits = prop_oneof![4 => 0..32_u32, 1 => 32..64_u32];
        (any::<u64>(), bits).prop_map(|(number, bits)| number >> (63 - bits))
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn positions_agree_with_a_walk(changes in vec((entries(), prop::bool::weighted(0.8)), 0..300)) {
            let mut queue = Waiting::default();
            for (at, inserts) in changes {
                if inserts {
                    queue.insert_mut(at, ());
                } else {
                    let next = queue.range(at..).next().map_or(at, |(next, ())| *next);
                    queue.remove_mut(&next);
                }
                prop_assert_eq!(queue.ahead_of(at) as usize, queue.range(..at).count());
            }
            prop_assert!(queue.keys().zip(0..).all(|(at, ahead)| queue.ahead_of(*at) == ahead));
        }
    }
}
