//! Builds a segment from the rows of consecutive blocks.

use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch};
use quorate_analysis::SpanIndex;
use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Span, StatusCode};

use super::filter::FilterBuilder;
use super::{Note, Outcome, Section, Segment, State, key, table};
use crate::columns::ColumnsBuilder;
use crate::embedded::block::Compressor;
use crate::embedded::head::{Head, Location};
use crate::plain::parse;
use crate::prepared::Parsed;
use crate::{StoreError, Summary};

/// A segment ends with the block that takes it to this many spans or rows. Smaller segments repeat the common values more
/// often. Larger ones make a scan read more spans for each hit.
const SEGMENT_SPANS: usize = 4096;
const SEGMENT_ROWS: usize = 1024;

/// An amended trace is indexed again up to this revision and this size. Beyond them, the cost of a late span would grow
/// with its trace.
const REVISIONS_MAX: u32 = 8;
const AMENDED_BYTES_MAX: u64 = 1 << 20;

/// Whether the row that was put last can be indexed with all spans of its trace.
pub(crate) fn is_indexable(head: &Head) -> bool {
    let bytes = || head.revisions.iter().map(|one| u64::from(one.length));
    match head.revisions.as_slice() {
        [_] => true,
        [.., last] => last.revision <= REVISIONS_MAX && bytes().sum::<u64>() <= AMENDED_BYTES_MAX,
        [] => false,
    }
}

/// A segment that is not stored yet.
pub(crate) struct SegmentBuilder {
    header: Segment,
    filter: FilterBuilder,
    columns: ColumnsBuilder,
    places: Vec<(Location, Outcome)>,
    notes: Vec<Note>,
    rows: usize,
    is_urgent: bool,
}

impl SegmentBuilder {
    pub(crate) fn new(first_block: u64) -> SegmentBuilder {
        SegmentBuilder {
            header: Segment {
                first_block,
                last_block: first_block,
                min_start: u64::MAX,
                ..Segment::default()
            },
            filter: FilterBuilder::default(),
            columns: ColumnsBuilder::default(),
            places: Vec::new(),
            notes: Vec::new(),
            rows: 0,
            is_urgent: false,
        }
    }

    pub(crate) fn first_block(&self) -> u64 {
        self.header.first_block
    }

    /// Whether the segment should end with the current block.
    pub(crate) fn is_full(&self) -> bool {
        let spans = self.columns.columns.class.len();
        self.is_urgent || spans >= SEGMENT_SPANS || self.rows >= SEGMENT_ROWS
    }

    /// Extends the segment to `block`, for a row that needs no entry.
    pub(crate) fn cover(&mut self, block: u64) {
        self.header.last_block = block;
        self.rows += 1;
    }

    /// Adds a row. Rows must be added in the order of their blocks.
    pub(crate) fn add(&mut self, row: &NewRow<'_>) {
        let Some(&location) = row.head.revisions.last() else {
            return;
        };
        self.cover(location.block);
        let summary = row.summary;
        let state = if row.head.latest() != Some(&location) {
            // The row has an outdated summary. Only a stored segment can make scans look at the trace regardless.
            self.is_urgent = true;
            self.extend_times(0, u64::MAX);
            self.extend_times(u64::MAX, 0);
            State::Unindexed
        } else if row.is_kept {
            self.extend_times(summary.start_ns, summary.duration_ns);
            if let Some(parsed) = row.parsed {
                match parsed.has_distinct_ids() {
                    true => self.add_distinct_spans(parsed.spans()),
                    false => self.add_spans(&Vec::from_iter(parsed.spans())),
                }
                self.end_trace(row, location)
            } else if let Some(batch) = row.spans.clone().and_then(parse_unchanged) {
                self.add_spans(&Vec::from_iter(batch.spans()));
                self.end_trace(row, location)
            } else {
                State::Unindexed
            }
        } else {
            State::Dropped
        };
        let is_amendment = row.head.revisions.len() > 1 || location.revision > 1;
        if is_amendment || state == State::Unindexed {
            self.header.has_notes = true;
            self.header.has_unindexed |= state == State::Unindexed;
            self.notes.push(Note {
                trace: *row.trace.bytes(),
                block: location.block,
                row: location.row,
                state,
            });
        }
    }

    fn extend_times(&mut self, start_ns: u64, duration_ns: u64) {
        let header = &mut self.header;
        header.min_start = header.min_start.min(start_ns);
        header.max_start = header.max_start.max(start_ns);
        header.max_end = header.max_end.max(start_ns.saturating_add(duration_ns));
    }

    /// Adds a span to the filter, and returns its adjusted count.
    fn add_to_filter(&mut self, span: &Span<'_>, previous: Option<&Span<'_>>) -> f64 {
        match self.filter.add(span, previous) {
            true => span.adjusted_count(),
            false => 1.0,
        }
    }

    /// Adds the spans of a trace that all have different ids.
    fn add_distinct_spans<'a>(&mut self, spans: impl Iterator<Item = Span<'a>>) {
        let mut previous = None;
        for span in spans {
            let weight = self.add_to_filter(&span, previous.as_ref());
            self.columns.add_span(&span, span.parent.is_none(), weight);
            previous = Some(span);
        }
    }

    fn add_spans(&mut self, spans: &[Span<'_>]) {
        let (index, mut previous) = (SpanIndex::new(spans), None);
        for (at, span) in (0..).zip(spans) {
            let weight = self.add_to_filter(span, previous);
            self.columns.add_indexed(spans, &index, at, weight);
            previous = Some(span);
        }
    }

    fn end_trace(&mut self, row: &NewRow<'_>, location: Location) -> State {
        let (summary, outcome) = (row.summary, row.outcome);
        self.columns.end_trace(row.trace, summary);
        self.places.push((location, outcome));
        let header = &mut self.header;
        header.max_trace_duration = header.max_trace_duration.max(summary.duration_ns);
        header.max_severity = header.max_severity.max(outcome.severity);
        header.verdicts |= 1 << outcome.verdict;
        header.has_errors |= outcome.has_error;
        State::Indexed
    }

    /// Adds the segment to a batch of writes, and returns its header.
    pub(crate) fn finish(
        self,
        batch: &mut OwnedWriteBatch,
        keyspace: &Keyspace,
        compressor: &mut Compressor,
    ) -> Result<Segment, StoreError> {
        let failed = |error: postcard::Error| StoreError::damaged(error.to_string());
        let (mut header, columns) = (self.header, &self.columns.columns);
        let mut classes = columns.classes.iter();
        header.has_errors |= classes.any(|class| class.status == StatusCode::Error);
        header.max_span_duration = columns.duration_ns.iter().copied().max().unwrap_or(0);
        let mut parts = vec![
            (Section::Filter, self.filter.encode(&columns.classes)),
            (Section::Table, table::encode(columns, &self.places)),
        ];
        if header.has_notes {
            let notes = postcard::to_stdvec(&self.notes).map_err(failed)?;
            parts.push((Section::Notes, notes));
        }
        for (section, bytes) in parts {
            let compressed = compressor.compress(&bytes)?;
            header.stored_bytes += compressed.len() as u64;
            batch.insert(keyspace, key(section, header.first_block), compressed);
        }
        let bytes = postcard::to_stdvec(&header).map_err(failed)?;
        batch.insert(keyspace, key(Section::Header, header.first_block), bytes);
        Ok(header)
    }
}

/// The row of a trace that was put last.
pub(crate) struct NewRow<'a> {
    pub(crate) trace: TraceId,
    /// The trace's revisions, including this one.
    pub(crate) head: &'a Head,
    /// Provides the times and the root.
    pub(crate) summary: &'a Summary,
    pub(crate) outcome: Outcome,
    pub(crate) is_kept: bool,
    /// The spans of all revisions, or `None` if they are not to be indexed.
    pub(crate) spans: Option<Bytes>,
    /// The same spans, if the caller of the put has parsed them.
    pub(crate) parsed: Option<Parsed<'a>>,
}

/// Parses spans for the index. Scans look for values in the stored bytes, so spans that need a repair are not indexed.
fn parse_unchanged(spans: Bytes) -> Option<Batch> {
    let stored = spans.as_ptr();
    let batch = parse(spans).ok()?;
    (!batch.is_empty() && batch.body().as_ptr() == stored).then_some(batch)
}
