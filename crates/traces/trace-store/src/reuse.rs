//! Lets the caller of a scan keep a result for each segment of the index, so that its next scan can skip the segment.

use std::ops::RangeInclusive;

use quorate_trace::TraceId;

/// Identifies a segment among those of all stores that this process has opened.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SegmentId {
    pub(crate) store: u64,
    pub(crate) first_block: u64,
    /// Whether the traces whose times are far from those of the others are left out.
    pub(crate) is_core: bool,
}

/// A segment, or its core, whose traces are all within the time range of a scan.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WholeSegment {
    pub id: SegmentId,
    /// Changes whenever one of the segment's traces is amended.
    pub version: u64,
    /// From the earliest start of its traces to their latest end, in nanoseconds since 1970.
    pub range_ns: RangeInclusive<u64>,
}

/// Is notified of the segments that a scan could skip. Traces outside such segments are visited as usual.
#[doc(hidden)]
pub trait SegmentReuse: Sync {
    /// A [position](crate::TraceStore::position) from before the scan began. Segments that were written or amended since
    /// then are not reported.
    fn position(&self) -> u64;

    /// Stored traces that the filter of this scan rejects, although that of other scans accepts them. Their segments are
    /// not reported.
    fn excluded(&self) -> &[TraceId] {
        &[]
    }

    /// Whether the caller can keep a result for a segment with this time range.
    fn accepts(&self, segment: &WholeSegment) -> bool {
        let _ = segment;
        true
    }

    /// Returns `true` to skip the segment. Otherwise its traces are visited next, and then [`SegmentReuse::end`] is called.
    fn skips(&self, segment: &WholeSegment) -> bool;

    /// Ends the segment. If it `is_repeatable`, every scan with the same condition and filter visits the same traces in
    /// this version of the segment.
    fn end(&self, is_repeatable: bool);
}
