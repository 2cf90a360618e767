//! The contents of the store at the beginning of a scan, and the choice of one row for each amended trace.

use std::cmp::Reverse;
use std::sync::Arc;

use ahash::HashMap;
use quorate_trace::TraceId;

use super::prune::{entry_may_meet, header_may_meet};
use crate::embedded::index::{Segment, State};
use crate::embedded::partition::Partition;
use crate::embedded::reader::{Part, Reader};
use crate::embedded::{Tree, block};
use crate::{Scan, StoreError};

/// The segments and the unindexed blocks that a scan has to look at.
pub(super) struct Snapshot {
    pub(super) partitions: Vec<PartitionView>,
    /// Sorted by their latest trace, newest first.
    pub(super) units: Vec<Unit>,
}

/// A segment, or a block that is not indexed.
pub(super) struct Unit {
    pub(super) max_start: u64,
    /// The position in [`Snapshot::partitions`].
    pub(super) partition: usize,
    /// The first block.
    pub(super) block: u64,
    /// The position in [`PartitionView::segments`].
    pub(super) segment: Option<usize>,
}

pub(super) struct PartitionView {
    pub(super) partition: Arc<Partition>,
    pub(super) segments: Vec<Segment>,
    /// Blocks with amendments that no segment covers.
    amending_blocks: Vec<u64>,
    /// The last row of each amended trace. Loaded on demand, and freed after the partition's last unit.
    amended: Option<HashMap<TraceId, LastRow>>,
    /// The rows met so far whose trace is not indexed. Their roles depend on the order of the scan.
    pub(super) unindexed_rows: u64,
    units_left: usize,
}

struct LastRow {
    position: (u64, u32),
    state: State,
    is_visited: bool,
}

/// The way to treat a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The row is the trace's only one.
    Only,
    /// The row is the last of several, and its index entry describes the whole trace.
    Last,
    /// The index does not describe the trace, and this is the first of its rows that the scan meets.
    Unindexed,
    /// Another row represents the trace.
    Superseded,
}

impl Snapshot {
    pub(super) fn take(tree: &Tree, scan: &Scan<'_>) -> Snapshot {
        let partitions: Vec<_> = tree.partitions.read().values().cloned().collect();
        let mut units = Vec::new();
        let views = partitions.into_iter().enumerate();
        let views =
            views.map(|(at, partition)| PartitionView::new(partition, at, scan, &mut units));
        let partitions = views.collect();
        units.sort_unstable_by_key(|unit| Reverse((unit.max_start, unit.block)));
        Snapshot { partitions, units }
    }
}

impl PartitionView {
    fn new(partition: Arc<Partition>, at: usize, scan: &Scan<'_>, units: &mut Vec<Unit>) -> Self {
        let before = units.len();
        let mut add = |min_start, max_start, max_end, block, segment| {
            if min_start <= max_start && scan.overlaps(min_start, max_end) {
                units.push(Unit {
                    max_start,
                    partition: at,
                    block,
                    segment,
                });
            }
        };
        // Segments are published after their blocks, so reading them first gives a consistent view.
        let segments = partition.segments.read().clone();
        for (number, one) in segments.iter().enumerate() {
            if one.has_unindexed || header_may_meet(one, &scan.condition) {
                let block = one.first_block;
                add(
                    one.min_start,
                    one.max_start,
                    one.max_end,
                    block,
                    Some(number),
                );
            }
        }
        let mut amending_blocks = Vec::new();
        partition.each_gap(&segments, |entries| {
            for one in entries {
                if one.amendments > 0 {
                    amending_blocks.push(one.block);
                }
                if entry_may_meet(one, &scan.condition) {
                    add(one.min_start, one.max_start, one.end_max(), one.block, None);
                }
            }
        });
        PartitionView {
            partition,
            segments,
            amending_blocks,
            amended: None,
            unindexed_rows: 0,
            units_left: units.len() - before,
        }
    }

    /// Decides the role of a row. Over a whole scan, at most one row of a trace gets another role than `Superseded`.
    pub(super) fn role(
        &mut self,
        reader: &Reader,
        trace: TraceId,
        position: (u64, u32),
    ) -> Result<Role, StoreError> {
        let amended = match &mut self.amended {
            Some(amended) => amended,
            None => self.amended.insert(self.read_amended(reader)?),
        };
        let Some(last) = amended.get_mut(&trace) else {
            return Ok(Role::Only);
        };
        self.unindexed_rows += u64::from(last.state == State::Unindexed);
        Ok(match last.state {
            State::Indexed if last.position == position => Role::Last,
            State::Unindexed if !last.is_visited => {
                last.is_visited = true;
                Role::Unindexed
            }
            _ => Role::Superseded,
        })
    }

    pub(super) fn finish_unit(&mut self) {
        self.units_left -= 1;
        if self.units_left == 0 {
            self.amended = None;
        }
    }

    fn read_amended(&self, reader: &Reader) -> Result<HashMap<TraceId, LastRow>, StoreError> {
        let keyspace = &self.partition.keyspace;
        let mut amended = HashMap::<TraceId, LastRow>::default();
        let mut add = |trace, position, state| {
            if amended
                .get(&trace)
                .is_none_or(|last| last.position < position)
            {
                let last = LastRow {
                    position,
                    state,
                    is_visited: false,
                };
                amended.insert(trace, last);
            }
        };
        for segment in &self.segments {
            for note in segment.notes(reader, keyspace)? {
                add(note.trace()?, (note.block, note.row), note.state);
            }
        }
        for &block in &self.amending_blocks {
            let table = reader.read_once(keyspace, Part::Rows { block })?;
            // A row does not say whether it is an amendment, so all rows of the block count as such.
            for (number, row) in (0..).zip(block::rows(&table)?) {
                add(row.trace_id()?, (block, number), State::Unindexed);
            }
        }
        Ok(amended)
    }
}
