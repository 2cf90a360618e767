//! The parts of a scan that its caller may skip, because it has kept their results.
//!
//! A segment holds traces that arrived together, so their times are close unless a clock is wrong. One such trace stretches the
//! segment beyond the time range of every query. The segment is then divided: the caller may skip its *core*, and the
//! outliers are visited each time.
//!
//! An *outlier* lies beyond the quartiles of the segment's times by more than the distance between them, and by a second
//! at least.
//!
//! The store records in memory which blocks have had a trace amended. That gives each segment a version, and a kept
//! result is valid only for the version from which it was computed. A segment is visited every time if it has an earlier
//! revision of an unindexed trace, or a span that begins after all its spans have ended.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::Walk;
use super::snapshot::PartitionView;
use crate::embedded::Tree;
use crate::embedded::index::{Segment, TableTrace};
use crate::embedded::partition::Partition;
use crate::{Scan, SegmentId, StoreError, WholeSegment};

/// A trace that is no farther than this from the middle half of its segment is never an outlier.
const MARGIN_NS_MIN: u64 = 1_000_000_000;

impl Tree {
    pub(super) fn excluded_blocks(&self, scan: &Scan<'_>) -> Result<BTreeSet<u64>, StoreError> {
        let mut blocks = BTreeSet::new();
        for trace in scan.reuse.iter().flat_map(|reuse| reuse.excluded()) {
            if let Some(head) = self.head(*trace)? {
                blocks.extend(head.revisions.iter().map(|location| location.block));
            }
        }
        Ok(blocks)
    }
}

impl Walk<'_, '_> {
    /// Describes a segment, unless it has an excluded trace or has changed since the caller's position.
    pub(super) fn describe(
        &self,
        partition: &Partition,
        segment: &Segment,
    ) -> Option<WholeSegment> {
        let position = self.scan.reuse?.position();
        let blocks = segment.first_block..=segment.last_block;
        let has_excluded = self.excluded_blocks.range(blocks.clone()).next().is_some();
        let amended_by = partition.amended_by.read();
        let amendments = amended_by.range(blocks).map(|(_, block)| *block);
        let version = amendments.fold(segment.last_block, u64::max);
        (!has_excluded && version < position).then_some(WholeSegment {
            id: SegmentId {
                store: self.store,
                first_block: segment.first_block,
                is_core: false,
            },
            version,
            range_ns: segment.min_start..=segment.max_end,
        })
    }

    pub(super) fn may_reuse(&self, segment: &WholeSegment) -> bool {
        self.scan.start_ns <= *segment.range_ns.start()
            && *segment.range_ns.end() <= self.scan.end_ns
            && self.scan.reuse.is_some_and(|reuse| reuse.accepts(segment))
    }

    /// Calls `visit` for the traces of `segment`, unless the caller has their result.
    pub(super) fn unless_skipped(
        &mut self,
        view: &mut PartitionView,
        segment: &WholeSegment,
        visit: impl FnOnce(&mut Self, &mut PartitionView) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let Some(reuse) = self.scan.reuse else {
            return visit(self, view);
        };
        if reuse.skips(segment) {
            return Ok(());
        }
        let (earlier_limit, unindexed_rows) = (self.scanned.partial.take(), view.unindexed_rows);
        let result = visit(self, view);
        let is_complete = result.is_ok()
            && self.scanned.partial.is_none()
            && !self.has_ended
            && !self.scan.is_overdue();
        reuse.end(is_complete && self.not_before == 0 && view.unindexed_rows == unindexed_rows);
        self.scanned.partial = self.scanned.partial.or(earlier_limit);
        result
    }
}

fn end_ns(trace: &TableTrace) -> u64 {
    trace.start_ns.saturating_add(trace.duration_ns)
}

pub(super) fn is_within(trace: &TableTrace, range_ns: &RangeInclusive<u64>) -> bool {
    range_ns.contains(&trace.start_ns) && range_ns.contains(&end_ns(trace))
}

/// The segment without its outliers; `None` if it has none. Outliers lie beyond the quartiles by more than the distance
/// between them (Tukey's fences), so the core depends on the segment alone, and is the same for every query.
pub(super) fn core(whole: WholeSegment, traces: &[TableTrace]) -> Option<WholeSegment> {
    let quarter = traces.len() / 4;
    let nth = |time: fn(&TableTrace) -> u64, rank: usize| {
        let mut times: Vec<u64> = traces.iter().map(time).collect();
        *times.select_nth_unstable(rank).1
    };
    let last = nth(end_ns, traces.len().checked_sub(quarter + 1)?);
    let first = nth(|trace| trace.start_ns, quarter);
    let margin = last.saturating_sub(first).max(MARGIN_NS_MIN);
    let fences = first.saturating_sub(margin)..=last.saturating_add(margin);
    let inner = || traces.iter().filter(|trace| is_within(trace, &fences));
    let range_ns = inner().map(|trace| trace.start_ns).min()?..=inner().map(end_ns).max()?;
    (inner().count() < traces.len()).then_some(WholeSegment {
        id: SegmentId {
            is_core: true,
            ..whole.id
        },
        range_ns,
        ..whole
    })
}
