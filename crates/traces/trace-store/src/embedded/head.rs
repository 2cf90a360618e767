//! The locations of a trace's revisions.
//!
//! ```text
//! offset  bytes  all numbers big-endian
//!      0      4  the partition
//!      4     28  for each revision: revision, block, row, chunk, offset in the chunk, length
//! ```

use fjall::KeyspaceCreateOptions;
use fjall::compaction::Leveled;
use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use fjall::config::PartitioningPolicy;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::reader::Part;
use crate::StoreError;

const LOCATION_BYTES: usize = 28;

/// The flushed tables that one compaction merges into level 1. Each of them costs a lookup one more filter.
const FLUSHED_TABLES: u8 = 8;
/// Level 1 holds [`FLUSHED_TABLES`] tables of this size, and level 2 ten times as many: 27 million heads together.
const TABLE_BYTES: u64 = 16 << 20;

/// The options of the keyspace of heads, in which every new trace is looked up and then written.
///
/// Trace ids are random, so each compaction rewrites all of level 1. That level is therefore small, and is rewritten rarely. The
/// filters down to level 2 stay in memory, at most 40 MiB, because finding a block of a partitioned filter takes several times as
/// long as testing it. Deeper levels have no bound on their size, so their filters are partitioned into blocks of 4 KiB:
/// whole filters would not fit a shard of fjall's cache, which has four shards for each core.
pub(super) fn options() -> KeyspaceCreateOptions {
    let compaction = Leveled::default()
        .with_l0_threshold(FLUSHED_TABLES)
        .with_table_target_size(TABLE_BYTES);
    super::small_values()
        .filter_block_partitioning_policy(PartitioningPolicy::new([false, false, false, true]))
        .compaction_strategy(Arc::new(compaction))
}

/// All revisions of a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    /// The partition that all of them are in.
    pub(crate) partition: u32,
    /// In the order in which they were put.
    pub(crate) revisions: Vec<Location>,
}

/// Where a revision is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) revision: u32,
    pub(crate) block: u64,
    /// Its summary, among those of the block.
    pub(crate) row: u32,
    /// The chunk of the block that its spans are in.
    pub(crate) chunk: u32,
    /// Where in that chunk, when it is decompressed.
    pub(crate) offset: u32,
    /// Zero if the spans were dropped.
    pub(crate) length: u32,
}

impl Location {
    /// The part of the block that its summary is in.
    pub(crate) fn rows(&self) -> Part {
        Part::Rows { block: self.block }
    }

    /// The part of the block that its spans are in.
    pub(crate) fn chunk(&self) -> Part {
        Part::Chunk {
            block: self.block,
            chunk: self.chunk,
        }
    }
}

impl Head {
    /// Encodes the head into `out`, whose contents are replaced.
    pub(crate) fn encode<'o>(&self, out: &'o mut Vec<u8>) -> &'o [u8] {
        out.clear();
        out.extend_from_slice(&self.partition.to_be_bytes());
        for location in &self.revisions {
            out.extend_from_slice(&location.revision.to_be_bytes());
            out.extend_from_slice(&location.block.to_be_bytes());
            out.extend_from_slice(&location.row.to_be_bytes());
            out.extend_from_slice(&location.chunk.to_be_bytes());
            out.extend_from_slice(&location.offset.to_be_bytes());
            out.extend_from_slice(&location.length.to_be_bytes());
        }
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Head, StoreError> {
        let damaged = || StoreError::damaged("a trace's list of revisions cannot be read");
        let (partition, rest) = bytes.split_first_chunk::<4>().ok_or_else(damaged)?;
        let (locations, rest) = rest.as_chunks::<LOCATION_BYTES>();
        if locations.is_empty() || !rest.is_empty() {
            return Err(damaged());
        }
        let location = |bytes: &[u8; LOCATION_BYTES]| {
            let (words, _) = bytes.as_chunks::<4>();
            let word = |at: usize| u32::from_be_bytes(words[at]);
            Location {
                revision: word(0),
                block: u64::from(word(1)) << 32 | u64::from(word(2)),
                row: word(3),
                chunk: word(4),
                offset: word(5),
                length: word(6),
            }
        };
        Ok(Head {
            partition: u32::from_be_bytes(*partition),
            revisions: locations.iter().map(location).collect(),
        })
    }

    /// The highest revision.
    pub(crate) fn latest(&self) -> Option<&Location> {
        self.revisions
            .iter()
            .max_by_key(|location| location.revision)
    }

    /// Whether this row of this block is the trace's most recently written one.
    pub(crate) fn was_put_last(&self, block: u64, row: u32) -> bool {
        let last = self.revisions.last();
        last.is_some_and(|last| (last.block, last.row) == (block, row))
    }

    pub(crate) fn has(&self, revision: u32) -> bool {
        let mut revisions = self.revisions.iter();
        revisions.any(|location| location.revision == revision) || self.is_merged(revision)
    }
}

/// Forgets the heads of expired traces when the tree is compacted anyway, so that expiry costs no
/// deletions. Until then they are recognised by their partition.
#[derive(Clone)]
pub(crate) struct ExpiredHeads {
    /// The oldest partition that is there.
    pub(crate) oldest: Arc<AtomicU32>,
}

impl Factory for ExpiredHeads {
    fn name(&self) -> &str {
        "expired traces"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(ExpiredBefore(self.oldest.load(Ordering::Acquire)))
    }
}

struct ExpiredBefore(u32);

impl CompactionFilter for ExpiredBefore {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let value = item.value()?;
        let partition = value.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
        Ok(match partition {
            // An older head that this one hides is of an expired partition too: it may come to light.
            Some(partition) if partition < self.0 => Verdict::Destroy,
            _ => Verdict::Keep,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_round_trips_and_garbage_is_refused() {
        let location = |revision| Location {
            revision,
            block: 1 << 40,
            row: 2,
            chunk: 3,
            offset: 4,
            length: 5,
        };
        let head = Head {
            partition: 7,
            revisions: vec![location(2), location(1)],
        };
        let bytes = head.encode(&mut Vec::new()).to_vec();
        assert_eq!(Head::decode(&bytes).unwrap(), head);
        assert_eq!(head.latest(), Some(&location(2)));
        assert!(Head::decode(&bytes[..bytes.len() - 1]).is_err());
        assert!(Head::decode(&bytes[..4]).is_err());
    }
}
