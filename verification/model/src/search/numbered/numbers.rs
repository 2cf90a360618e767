//! A table that gives each distinct value a number. Threads read a value by its number without a lock.

use crate::hash::mix;
use crate::system::pool::AsIs;
use std::collections::{HashMap, hash_map};
use std::hash::BuildHasherDefault;
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// The number of a value in its table. It depends on the order in which threads find values, so it decides nothing.
pub(super) type Id = u32;

const SHARDS: usize = 32;
/// The first chunk has 2⁶ entries, and each further one twice as many as the one before it.
const FIRST_CHUNK_BITS: u32 = 6;
const CHUNKS: usize = (Id::BITS - FIRST_CHUNK_BITS + 1) as usize;

/// A value with its number.
pub(super) struct Entry<T> {
    pub(super) id: Id,
    value: T,
}

impl<T> Deref for Entry<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.value
    }
}

/// Entries are equal only if they are the same.
impl<T> PartialEq for Entry<T> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

type Shard = HashMap<u64, Id, BuildHasherDefault<AsIs>>;
type Chunk<T> = Box<[OnceLock<Entry<T>>]>;

/// Values by their numbers and by their hashes. Values never move, and are never removed.
pub(super) struct Numbers<T> {
    chunks: [OnceLock<Chunk<T>>; CHUNKS],
    shards: [Mutex<Shard>; SHARDS],
    count: AtomicU32,
}

/// The chunk of a number, and its position in that chunk.
#[inline]
fn locate(id: Id) -> (usize, usize) {
    let shifted = u64::from(id) + (1 << FIRST_CHUNK_BITS);
    let bits = shifted.ilog2();
    (
        (bits - FIRST_CHUNK_BITS) as usize,
        (shifted - (1 << bits)) as usize,
    )
}

impl<T> Numbers<T> {
    pub(super) fn new() -> Self {
        Numbers {
            chunks: std::array::from_fn(|_| OnceLock::new()),
            shards: std::array::from_fn(|_| Mutex::default()),
            count: AtomicU32::new(0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed) as usize
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry<T>> {
        let chunks = self.chunks.iter().filter_map(OnceLock::get);
        chunks.flatten().filter_map(OnceLock::get)
    }

    /// The value with a number that this table has returned.
    #[inline]
    pub(super) fn get(&self, id: Id) -> &Entry<T> {
        let (chunk, position) = locate(id);
        let entry = (self.chunks[chunk].get()).and_then(|chunk| chunk[position].get());
        entry.expect("a number of this table")
    }

    /// The value with this hash of which `is_it` is true, or else the hash under which it can be added.
    pub(super) fn find(&self, mut hash: u64, is_it: impl Fn(&T) -> bool) -> Result<&Entry<T>, u64> {
        loop {
            let id = self.shard(hash).get(&hash).copied();
            let entry = self.get(id.ok_or(hash)?);
            if is_it(entry) {
                return Ok(entry);
            }
            hash = mix(hash.wrapping_add(1));
        }
    }

    /// [`Numbers::find`], which adds the result of `make` if there is no such value. Neither function is called under a lock.
    pub(super) fn number(
        &self,
        hash: u64,
        is_it: impl Fn(&T) -> bool,
        make: impl FnOnce() -> T,
    ) -> &Entry<T> {
        let mut free = match self.find(hash, &is_it) {
            Ok(entry) => return entry,
            Err(free) => free,
        };
        let value = make();
        loop {
            let mut shard = self.shard(free);
            if let hash_map::Entry::Vacant(place) = shard.entry(free) {
                let entry = self.push(value);
                place.insert(entry.id);
                return entry;
            }
            // Another thread has added a value meanwhile, most likely this one.
            drop(shard);
            match self.find(free, &is_it) {
                Ok(entry) => return entry,
                Err(next) => free = next,
            }
        }
    }

    fn push(&self, value: T) -> &Entry<T> {
        let id = self.count.fetch_add(1, Ordering::Relaxed);
        assert!(id < Id::MAX, "a search has at most 2³² values of a kind");
        let (chunk, position) = locate(id);
        let size = 1_usize << (chunk as u32 + FIRST_CHUNK_BITS);
        let empty = || (0..size).map(|_| OnceLock::new()).collect();
        self.chunks[chunk].get_or_init(empty)[position].get_or_init(|| Entry { id, value })
    }

    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        // The map inside takes the high and the low bits.
        let shard = &self.shards[(hash >> 32) as usize % SHARDS];
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_agree_on_the_numbers_of_values_whose_hashes_collide() {
        let numbers = Numbers::new();
        let number = |value: u64| numbers.number(value % 50, |it| *it == value, || value).id;
        let [one, other] = std::thread::scope(|scope| {
            let threads = [(); 2].map(|()| scope.spawn(|| Vec::from_iter((0..500).map(number))));
            threads.map(|thread| thread.join().unwrap())
        });
        assert_eq!(one, other);
        assert_eq!(numbers.len(), 500);
        assert!(one.iter().map(|id| **numbers.get(*id)).eq(0..500));
    }
}
