//! Checksums by which replicas compare their contents while clients write.
//!
//! Equal vectors imply equal values, unless a dot was issued twice or a value is damaged. Busy replicas rarely have equal
//! vectors, so they compare at a *cut*, an earlier vector of one of them. The keys are divided into buckets, and a bucket
//! takes part only if no write beyond the cut has touched it.

use crate::wire::Codec;
use crate::{Snapshot, Token};
use std::num::NonZeroUsize;

impl Snapshot {
    /// Returns the checksum that each bucket of keys had at `cut`, or `None` for a bucket that has changed since. `cut`
    /// must be a vector that some replica has had. This reads all data.
    ///
    /// There is no result if the snapshot lacks writes of `cut`, or has purged a later delete, which leaves no trace in
    /// its bucket.
    pub fn checksums(&self, cut: &Token, buckets: NonZeroUsize) -> Option<Vec<Option<u32>>> {
        if !self.vector.covers(cut) || !cut.covers(&self.purged) {
            return None;
        }
        let mut sums = vec![Some(0); buckets.get()];
        let mut encoded = Vec::new();
        for (key, entry) in self.entries() {
            let sum = &mut sums[crc32fast::hash(key) as usize % buckets];
            for version in entry.versions() {
                if !cut.contains(version.dot) {
                    *sum = None;
                }
                // Replicas purge their tombstones at different times.
                if let Some(sum) = sum.as_mut().filter(|_| !version.content.is_tombstone()) {
                    encoded.clear();
                    key.put(&mut encoded);
                    version.put(&mut encoded);
                    let mut hasher = crc32fast::Hasher::new_with_initial(*sum);
                    hasher.update(&encoded);
                    *sum = hasher.finalize();
                }
            }
        }
        Some(sums)
    }
}
