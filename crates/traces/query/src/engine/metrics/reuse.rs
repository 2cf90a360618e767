//! Fills a table segment by segment, and takes the segments that an earlier query has read from the cache.

use std::time::Instant;

use parking_lot::Mutex;
use quorate_trace::TraceId;
use quorate_trace_store::{SegmentReuse, WholeSegment};

use super::Intervals;
use super::cache::{MetricsCache, Place, Query};
use super::observe::Observer;
use super::table::Builder;

/// A segment that spreads over more intervals is not cached. Its table would be mostly empty, and slow to add.
const INTERVALS_MAX: usize = 64;

/// The state of an observer whose builder collects only the segment that is being read.
pub(super) struct Reading {
    pub(super) segment: WholeSegment,
    place: Place,
    /// The builder of the whole query, and the segment's first interval in it.
    whole: Builder,
    first: usize,
}

impl Observer<'_> {
    /// Adds the segment that is being read to the whole table, and passes it to `keep` if it is complete.
    pub(super) fn end_segment(&mut self, keep: impl FnOnce(Place, u64, &super::Table)) {
        let Some(reading) = self.reading.take() else {
            return;
        };
        let part = std::mem::replace(&mut self.builder, reading.whole);
        let (is_full, table) = (part.is_full, part.build());
        self.builder.is_full |= is_full;
        self.builder.add_table(&table, reading.first);
        if !is_full {
            keep(reading.place, reading.segment.version, &table);
        }
    }
}

pub(super) struct Reuse<'o, 'a> {
    pub(super) observer: &'o Mutex<Observer<'a>>,
    pub(super) cache: &'o MetricsCache,
    pub(super) query: Query,
    pub(super) position: u64,
    /// The stored traces that were counted together with their late spans.
    pub(super) excluded: Vec<TraceId>,
}

/// The first and the last interval of a segment, if its table can be cached.
fn intervals_of(segment: &WholeSegment, intervals: Intervals) -> Option<(usize, usize)> {
    let first = intervals.at(*segment.range_ns.start())?;
    let last = intervals.at(*segment.range_ns.end())?;
    (last - first < INTERVALS_MAX).then_some((first, last))
}

impl SegmentReuse for Reuse<'_, '_> {
    fn position(&self) -> u64 {
        self.position
    }

    fn excluded(&self) -> &[TraceId] {
        &self.excluded
    }

    fn accepts(&self, segment: &WholeSegment) -> bool {
        intervals_of(segment, self.observer.lock().builder.intervals).is_some()
    }

    fn skips(&self, segment: &WholeSegment) -> bool {
        let observer = &mut *self.observer.lock();
        let intervals = observer.builder.intervals;
        let Some((first, last)) = intervals_of(segment, intervals) else {
            return false;
        };
        let start_ns = intervals.start_ns + first as u64 * intervals.step_ns;
        let place = Place {
            segment: segment.id,
            steps: (first < last).then_some((start_ns, intervals.step_ns)),
        };
        if let Some(table) = self
            .cache
            .get(&self.query, place, segment.version, Instant::now())
        {
            observer.builder.add_table(&table, first);
            return true;
        }
        let part = observer.builder.part(start_ns, last - first + 1);
        let whole = std::mem::replace(&mut observer.builder, part);
        observer.reading = Some(Reading {
            segment: segment.clone(),
            place,
            whole,
            first,
        });
        false
    }

    fn end(&self, is_repeatable: bool) {
        self.observer.lock().end_segment(|place, version, table| {
            if is_repeatable {
                self.cache
                    .insert(&self.query, place, version, table, Instant::now());
            }
        });
    }
}
