//! Checksums by which replicas compare their contents while clients write.
//!
//! Equal vectors imply equal values, unless a dot was issued twice or a value is damaged. Busy replicas rarely have equal
//! vectors, so they compare at a *cut*, an earlier vector of one of them. The keys are divided into buckets, and a bucket
//! takes part only if no write beyond the cut has touched it.

use crate::wire::Codec;
use crate::{Snapshot, Token};
use std::hash::Hasher;
use std::num::NonZeroUsize;

impl Snapshot {
    /// Returns the checksum that each bucket of keys had at `cut`, or `None` for a bucket that has changed since. `cut`
    /// must be a vector that some replica has had. This reads all data. `H` must be the same function on all replicas.
    ///
    /// There is no result if the snapshot lacks writes of `cut`, or has purged a later delete, which leaves no trace in
    /// its bucket.
    pub fn checksums<H: Hasher + Default>(
        &self,
        cut: &Token,
        buckets: NonZeroUsize,
    ) -> Option<Vec<Option<u32>>> {
        if !self.vector.covers(cut) || !cut.covers(&self.purged) {
            return None;
        }
        let mut sums = Vec::from_iter((0..buckets.get()).map(|_| Some(H::default())));
        let mut encoded = Vec::new();
        for (key, entry) in self.entries() {
            let mut place = H::default();
            place.write(key);
            let sum = &mut sums[place.finish() as usize % buckets];
            for version in entry.versions() {
                if !cut.contains(version.dot) {
                    *sum = None;
                }
                // Replicas purge their tombstones at different times.
                if let Some(sum) = sum.as_mut().filter(|_| !version.content.is_tombstone()) {
                    encoded.clear();
                    key.put(&mut encoded);
                    version.put(&mut encoded);
                    sum.write(&encoded);
                }
            }
        }
        let finish = |sum: Option<H>| Some(sum?.finish() as u32);
        Some(sums.into_iter().map(finish).collect())
    }
}
