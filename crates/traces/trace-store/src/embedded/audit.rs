//! Reports how far back the store reaches, and reads all its data to find damage.

use std::ops::Bound;

use super::Tree;
use super::reader::Part;
use crate::{Bookmark, Reach, StoreError};

/// A page of a verification ends after so many bytes or values.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_VALUES: usize = 4096;

/// Every so many keys, one is looked up, which reads the filter and the index of its file.
const LOOKUP_INTERVAL: usize = 32;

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

    /// Reads values without decoding them: the tree compares their checksums. Damaged parts are reported to the reader.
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
            let read = item.key().map_err(StoreError::from).and_then(|key| {
                let block_part = Part::of(&key).filter(|_| part != HEADS);
                if block_part.is_some() || count % LOOKUP_INTERVAL == 0 {
                    match (keyspace.get(&key).map_err(StoreError::from), block_part) {
                        (Err(StoreError::Damaged { .. }), Some(part)) => self.reader.report(part),
                        (value, _) => bytes += value?.map_or(0, |value| value.len()),
                    }
                }
                Ok(key)
            });
            let key = match read {
                // The partition has expired in the meantime.
                Err(_) if part != HEADS && self.partition(part).is_none() => break,
                key => key?,
            };
            if bytes >= PAGE_BYTES || count >= PAGE_VALUES {
                let after = Some(key.to_vec());
                return Ok(Some(Bookmark { part, after }));
            }
        }
        let next = part.checked_add(1);
        Ok(next.map(|part| Bookmark { part, after: None }))
    }
}
