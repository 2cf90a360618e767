//! The latest successors of one thread, by which most repetitions are kept out of the batch.
//!
//! A thread takes its chunks in the order of the queue, so the first occurrence of a state is never removed.

use super::FREE_BITS;
use super::space::Successor;

pub(super) struct Cache(Vec<u128>);

impl Cache {
    pub(super) fn new(bytes: usize) -> Self {
        let slots = (bytes / size_of::<u128>()).max(1);
        // No fingerprint has this value.
        Cache(vec![FREE_BITS; 1 << slots.ilog2()])
    }

    /// Removes the successors that the cache has, and adds the others to it.
    pub(super) fn remove_from(&mut self, successors: &mut Vec<Successor>) {
        // This loop has no unpredictable branch, so the processor can wait for many slots at once.
        let (mask, mut kept) = (self.0.len() - 1, 0);
        for at in 0..successors.len() {
            let successor = successors[at];
            let slot = &mut self.0[(successor.fingerprint >> 64) as usize & mask];
            successors[kept] = successor;
            kept += usize::from(*slot != successor.fingerprint);
            *slot = successor.fingerprint;
        }
        successors.truncate(kept);
        successors.shrink_to_fit();
    }
}
