//! Indexes the blocks that no segment covers: those of an earlier release, and those that were put last before a restart.
//!
//! The writer is locked only to choose blocks and to commit their segment, so intake continues meanwhile.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use super::{NewRow, Outcome, SegmentBuilder, is_indexable};
use crate::embedded::partition::Partition;
use crate::embedded::reader::Part;
use crate::embedded::{Tree, block, room};
use crate::{IndexStatus, StoreError};

/// The numbers of consecutive blocks of a partition.
type Gap = (Arc<Partition>, Vec<u64>);

impl Tree {
    pub(crate) fn backfill(&self, deadline: Instant) -> Result<IndexStatus, StoreError> {
        // The lock also keeps two callers from indexing the same blocks.
        let mut unreadable = self.unreadable_blocks.lock();
        let gaps = self.gaps(&unreadable);
        let mut left: usize = gaps.iter().map(|(_, blocks)| blocks.len()).sum();
        'gaps: for (partition, blocks) in gaps {
            let mut rest = &blocks[..];
            while !rest.is_empty() {
                let done = match self.index_blocks(&partition, rest, &mut unreadable) {
                    Err(_) if self.partition(partition.number).is_none() => rest.len(),
                    done => done?,
                };
                rest = &rest[done..];
                left -= done;
                if Instant::now() >= deadline {
                    break 'gaps;
                }
            }
        }
        let partitions = self.partitions.read();
        Ok(IndexStatus {
            pending_blocks: left as u64,
            bytes: partitions.values().map(|part| part.index_bytes()).sum(),
        })
    }

    /// The blocks that are neither in a stored segment nor in one that the writer is building, newest partition first.
    fn gaps(&self, unreadable: &HashSet<u64>) -> Vec<Gap> {
        let writer = self.writer.lock();
        let mut gaps = Vec::new();
        for partition in self.partitions.read().values().rev() {
            let building = writer.segments.get(&partition.number);
            let end = building.map_or(u64::MAX, SegmentBuilder::first_block);
            let segments = partition.segments.read();
            partition.each_gap(&segments, |entries| {
                let blocks = entries.iter().map(|entry| entry.block);
                let blocks: Vec<u64> = blocks.take_while(|block| *block < end).collect();
                let runs = blocks.split(|block| unreadable.contains(block));
                let runs = runs.filter(|run| !run.is_empty());
                gaps.extend(runs.map(|run| (Arc::clone(partition), run.to_vec())));
            });
        }
        gaps
    }

    /// Stores a segment for the first of `blocks`, and returns how many it covers.
    fn index_blocks(
        &self,
        partition: &Partition,
        blocks: &[u64],
        unreadable: &mut HashSet<u64>,
    ) -> Result<usize, StoreError> {
        let mut builder = SegmentBuilder::new(blocks[0]);
        let mut done = 0;
        while done < blocks.len() && !builder.is_full() {
            let block = blocks[done];
            if let Err(error) = self.index_block(partition, block, &mut builder) {
                // The damage is reported once, and later calls continue with the other blocks.
                unreadable.insert(block);
                return Err(error);
            }
            done += 1;
        }
        let mut writer = self.writer.lock();
        if self.partition(partition.number).is_some() {
            // No sync is needed: a segment that a crash loses is built again.
            let mut batch = self.db.batch();
            let keyspace = &partition.keyspace;
            let segment = builder.finish(&mut batch, keyspace, &mut writer.compressor)?;
            room::make(&self.db, keyspace, room::MEMTABLE_BYTES)?;
            batch.commit()?;
            partition.add_segment(segment);
        }
        Ok(done)
    }

    fn index_block(
        &self,
        partition: &Partition,
        block: u64,
        builder: &mut SegmentBuilder,
    ) -> Result<(), StoreError> {
        let keyspace = &partition.keyspace;
        let table = self.reader.read_once(keyspace, Part::Rows { block })?;
        for (number, row) in (0..).zip(block::rows(&table)?) {
            let summary = row.summary()?;
            let trace = summary.trace_id;
            let head = self.head(trace)?;
            // The row that was put last represents the trace.
            let Some(head) = head.filter(|head| head.was_put_last(block, number)) else {
                builder.cover(block);
                continue;
            };
            let is_wanted = row.kept && is_indexable(&head);
            let spans = is_wanted.then(|| self.spans(partition, &head.revisions, usize::MAX));
            builder.add(&NewRow {
                trace,
                head: &head,
                summary: &summary,
                outcome: Outcome::of(&summary),
                is_kept: row.kept,
                spans: spans.transpose()?,
                parsed: None,
            });
        }
        Ok(())
    }
}
