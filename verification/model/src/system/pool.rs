//! One copy of each part of a state.
//!
//! There are far fewer distinct nodes, messages and client histories than combinations of them: some
//! thousands in millions of states. So every part that a transition makes is looked up here, and the
//! states that a search holds share it. A part is kept until the search ends.
//!
//! A search knows a state only by the hashes of its parts, so the pool also makes sure that unequal parts have different
//! hashes, even if their `Hash` omits a field.

use crate::Protocol;
use crate::hash::{fixed_hash, text_hash};
use crate::note::Note;
use crate::system::cached::Cached;
use crate::system::state::{Envelope, Node};
use quorate_machine::Machine;
use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

/// The number of locks in a pool, which is high enough that workers seldom contend for one.
const SHARDS: usize = 64;

/// The parts of states of one system.
pub(crate) struct Parts<P: Protocol> {
    pub(crate) nodes: Pool<Node<P::Machine>>,
    pub(crate) durables: Pool<<P::Machine as Machine>::Durable>,
    pub(crate) envelopes: Pool<Envelope<P::Machine>>,
    pub(crate) clients: Pool<P::Clients>,
    /// Whether a value was seen to be replaced with an equal one that prints differently.
    has_lookalikes: AtomicBool,
    /// Whether a shared value was seen to change.
    pub(crate) is_mutated: AtomicBool,
    /// Whether a value was compared by its debug output.
    pub(crate) uses_debug: AtomicBool,
}

impl<P: Protocol> Default for Parts<P> {
    fn default() -> Self {
        Parts {
            nodes: Pool::default(),
            durables: Pool::default(),
            envelopes: Pool::default(),
            clients: Pool::default(),
            has_lookalikes: AtomicBool::new(false),
            is_mutated: AtomicBool::new(false),
            uses_debug: AtomicBool::new(false),
        }
    }
}

impl<P: Protocol> Parts<P> {
    /// Parts that are never replaced with equal ones, and whose hashes include their debug output.
    pub(crate) fn unshared() -> Self {
        Parts {
            nodes: Pool::with_shards(0),
            durables: Pool::with_shards(0),
            envelopes: Pool::with_shards(0),
            clients: Pool::with_shards(0),
            has_lookalikes: AtomicBool::new(false),
            is_mutated: AtomicBool::new(false),
            uses_debug: AtomicBool::new(false),
        }
    }

    /// The kind of value of which two unequal ones have had the same hash, if any.
    pub(crate) fn collision(&self) -> Option<&'static str> {
        let pools = [
            (&self.envelopes.has_collision, "messages"),
            (&self.durables.has_collision, "durable states"),
            (
                &self.clients.has_collision,
                "histories of requests and outputs",
            ),
            (&self.nodes.has_collision, "nodes"),
        ];
        let mut pools = pools.into_iter();
        pools.find_map(|(flag, kind)| flag.load(Ordering::Relaxed).then_some(kind))
    }

    pub(crate) fn has_lookalikes(&self) -> bool {
        self.has_lookalikes.load(Ordering::Relaxed)
    }

    pub(crate) fn note_lookalikes(&self) {
        self.has_lookalikes.store(true, Ordering::Relaxed);
    }

    /// Calls `function`, which makes or compares parts, and records whether it compares values by their debug output.
    pub(crate) fn comparing<R>(&self, function: impl FnOnce() -> R) -> R {
        let (result, uses_debug) = crate::reads::track_debug(function);
        if uses_debug && !self.uses_debug.load(Ordering::Relaxed) {
            self.uses_debug.store(true, Ordering::Relaxed);
        }
        result
    }

    /// The findings about `Hash` and `Eq`, for reports.
    pub(crate) fn notes(&self) -> impl Iterator<Item = Note> + use<P> {
        let collision = self.collision().map(|kind| Note::IncompleteHash {
            effect: format!(
                "unequal {kind} have the same hash, and telling them apart slows the search"
            ),
        });
        let lookalikes = self.has_lookalikes().then_some(Note::Lookalikes);
        let by_debug = self
            .uses_debug
            .load(Ordering::Relaxed)
            .then_some(Note::ComparedByDebug);
        [collision, lookalikes, by_debug].into_iter().flatten()
    }

    pub(crate) fn count(&self) -> usize {
        self.nodes.count() + self.durables.count() + self.envelopes.count() + self.clients.count()
    }
}

/// Distinct values, by their cached hashes.
pub(crate) struct Pool<T> {
    /// Empty in a pool that shares nothing.
    shards: Box<[Mutex<Shard<T>>]>,
    has_collision: AtomicBool,
}

type Shard<T> = HashMap<u64, Cached<T>, BuildHasherDefault<AsIs>>;

impl<T> Default for Pool<T> {
    fn default() -> Self {
        Pool::with_shards(SHARDS)
    }
}

impl<T> Pool<T> {
    fn with_shards(count: usize) -> Self {
        Pool {
            shards: (0..count).map(|_| Mutex::default()).collect(),
            has_collision: AtomicBool::new(false),
        }
    }
}

impl<T: Hash + Eq + Debug> Pool<T> {
    fn count(&self) -> usize {
        let shards = self.shards.iter();
        let shards = shards.map(|shard| shard.lock().unwrap_or_else(PoisonError::into_inner));
        shards.map(|shard| shard.len()).sum()
    }

    /// The copy of `value` that all states share.
    pub(crate) fn share(&self, value: T) -> Cached<T> {
        let mut hash = fixed_hash(&value);
        loop {
            // The middle bits select the shard, because its hash table uses the high and the low bits.
            let Some(shard) = self.shards.get((hash >> 32) as usize % SHARDS) else {
                let hash = hash ^ text_hash(&value);
                return Cached::with_hash(value, hash);
            };
            // A worker that panicked while it held the lock left the map as it was.
            let mut shard = shard.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(kept) = shard.get(&hash).cloned() else {
                let new = Cached::with_hash(value, hash);
                return shard.entry(hash).or_insert(new).clone();
            };
            drop(shard);
            if *kept == value {
                return kept;
            }
            // The next hash depends on the order in which values arrive, so it is valid only for this pool.
            self.has_collision.store(true, Ordering::Relaxed);
            hash = fixed_hash(&hash);
        }
    }
}

/// Hashes a value that is a hash already.
#[derive(Default)]
pub(crate) struct AsIs(u64);

impl Hasher for AsIs {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_become_one() {
        let pool = Pool::default();
        let (one, same, other) = (pool.share(1), pool.share(1), pool.share(2));
        assert!(one.is(&same));
        assert!(!one.is(&other));
    }

    #[test]
    fn values_that_collide_stay_apart() {
        #[derive(Debug, PartialEq, Eq)]
        struct Colliding(u8);
        impl Hash for Colliding {
            fn hash<H: Hasher>(&self, _: &mut H) {}
        }
        let pool = Pool::default();
        pool.share(Colliding(1));
        assert_eq!(*pool.share(Colliding(2)), Colliding(2));
        assert_eq!(*pool.share(Colliding(1)), Colliding(1));
        let [one, two, three, again] = [1, 2, 3, 2].map(|n| pool.share(Colliding(n)).cached_hash());
        assert!(one != two && two != three && one != three && again == two);
    }
}
