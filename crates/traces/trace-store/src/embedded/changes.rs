//! Lists the writes to the store in their order, and reads whole traces, for copying them to another store.
//!
//! A position is the number of a block. Blocks are numbered through all partitions, in the order of their puts.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use quorate_trace::TraceId;

use super::head::Head;
use super::partition::Partition;
use super::reader::Part;
use super::{Tree, block};
use crate::plain::parse;
use crate::{Changes, Fragment, Listed, StoreError, TraceFilter};

/// A page ends with the block that takes it to this many rows, whether or not the filter accepts them.
const PAGE_ROWS: usize = 4096;

impl Tree {
    pub(super) fn read_changes(
        &self,
        since: SystemTime,
        range: Range<u64>,
        filter: TraceFilter<'_>,
    ) -> Result<Changes, StoreError> {
        // Blocks beyond the position may be published in another order than that of their numbers.
        let end = range.end.min(self.position.load(Ordering::Acquire));
        let mut changes = Changes::default();
        let (mut from, mut rows) = (range.start, 0);
        while let Some((block, partition)) =
            self.block_from(from, since).filter(|next| next.0 < end)
        {
            if rows >= PAGE_ROWS {
                changes.next = Some(block);
                break;
            }
            from = block + 1;
            let table = match self.reader.read(&partition.keyspace, Part::Rows { block }) {
                // The partition has expired in the meantime.
                Err(_) if self.partition(partition.number).is_none() => continue,
                table => table?,
            };
            for row in block::rows(&table)? {
                rows += 1;
                let trace = row.trace_id()?;
                if filter(trace) {
                    changes.traces.push((trace, row.revision));
                }
            }
        }
        Ok(changes)
    }

    /// The first stored block that is not before `from`, in the partitions that were begun at `since` or later.
    fn block_from(&self, from: u64, since: SystemTime) -> Option<(u64, Arc<Partition>)> {
        let partitions = self.partitions.read();
        let blocks = partitions
            .values()
            .filter(|partition| partition.begun >= since)
            .filter_map(|partition| Some((partition.block_from(from)?, partition)));
        let (block, partition) = blocks.min_by_key(|(block, _)| *block)?;
        Some((block, Arc::clone(partition)))
    }

    pub(super) fn read_copy(&self, trace: TraceId) -> Result<Option<Listed>, StoreError> {
        let Some(head) = self.head(trace)? else {
            return Ok(None);
        };
        let Some(partition) = self.partition(head.partition) else {
            return Ok(None);
        };
        Ok(Some(Listed {
            stored_at: self.stored_at(head.partition),
            fragments: self.fragments(&partition, &head)?,
        }))
    }

    /// A partition ends when the next one begins, and the age of its traces is counted from then.
    pub(super) fn stored_at(&self, partition: u32) -> SystemTime {
        let next = self.partition(partition + 1);
        next.map_or_else(SystemTime::now, |next| next.begun)
    }

    /// All revisions of a trace, as one fragment for each outcome of sampling.
    pub(super) fn fragments(
        &self,
        partition: &Partition,
        head: &Head,
    ) -> Result<Vec<Fragment>, StoreError> {
        let mut locations = head.revisions.clone();
        locations.sort_by_key(|location| location.revision);
        let mut fragments: Vec<Fragment> = Vec::new();
        for location in locations {
            let table = self.reader.read(&partition.keyspace, location.rows())?;
            let row = block::row(&table, location.row)?;
            let same = |other: &Fragment| other.decision.is_kept() == row.kept;
            let earlier = fragments.iter().position(same);
            let earlier = earlier.map(|at| fragments.remove(at));
            let mut ids = earlier.map(|earlier| earlier.ids).unwrap_or_default();
            ids.extend(row.dropped_ids());
            let summary = row.summary()?;
            fragments.push(Fragment {
                trace_id: summary.trace_id,
                revision: summary.revision,
                completeness: summary.completeness.clone(),
                decision: summary.decision.clone(),
                summary,
                ids,
                spans: Default::default(),
            });
        }
        if let Some(kept) = fragments.iter_mut().find(|one| one.decision.is_kept()) {
            kept.spans = self.spans(partition, &head.revisions, usize::MAX)?;
            let batch = parse(kept.spans.clone())?;
            kept.ids = batch.spans().map(|one| (one.key(), one.parent)).collect();
        }
        Ok(fragments)
    }
}
