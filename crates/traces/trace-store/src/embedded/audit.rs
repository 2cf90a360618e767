//! Reports how far back the store reaches, and reads all its data to find damage.

use std::ops::Bound;

use super::Tree;
use crate::{Bookmark, Reach, StoreError};

/// A page of a verification ends after so many bytes or values.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_VALUES: usize = 4096;

/// The number under which the keyspace of heads follows the partitions.
const HEADS: u32 = u32::MAX;

impl Tree {
    pub(super) fn read_reach(&self) -> Result<Reach, StoreError> {
        let partitions: Vec<_> = self.partitions.read().values().cloned().collect();
        let horizon = match partitions.first() {
            Some(first) if !first.is_lowest()? => Some(first.begun),
            _ => None,
        };
        let oldest = partitions.iter().find(|partition| !partition.is_empty());
        Ok(Reach {
            horizon,
            oldest: oldest.map(|partition| partition.begun),
            stored_bytes: partitions.iter().map(|one| one.stored_bytes()).sum(),
        })
    }

    /// Reads values without decoding them: the tree compares their checksums.
    pub(super) fn verify_page(&self, from: &Bookmark) -> Result<Option<Bookmark>, StoreError> {
        let partitions = self.partitions.read();
        let (part, keyspace) = match partitions.range(from.part..).next() {
            Some((number, partition)) => (*number, partition.keyspace.clone()),
            None => (HEADS, self.heads.clone()),
        };
        drop(partitions);
        let after = from.after.clone().filter(|_| part == from.part);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut bytes = 0;
        for (count, item) in keyspace.range((start, Bound::Unbounded)).enumerate() {
            let (key, value) = match item.into_inner() {
                // The partition has expired in the meantime.
                Err(_) if part != HEADS && self.partition(part).is_none() => break,
                item => item?,
            };
            bytes += value.len();
            if bytes >= PAGE_BYTES || count >= PAGE_VALUES {
                let after = Some(key.to_vec());
                return Ok(Some(Bookmark { part, after }));
            }
        }
        let next = part.checked_add(1);
        Ok(next.map(|part| Bookmark { part, after: None }))
    }
}
