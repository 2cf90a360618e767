//! Visits to the stored traces of one node, within the limits on time and memory.
//!
//! A trace above the limit for one trace is handled in one of three ways:
//!
//! - A query that filters single spans reads it in pieces. It can then count a span twice that was exported twice.
//! - Structural operators, `&&` between span sets, `by` and aggregates in a search, `childCount` and the nested set see the cut
//!   trace, with a warning that names it. The cut keeps a sealed span only with all its sealed ancestors.
//! - The trace is skipped without a warning if the query requires a filter that none of its spans meets.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_trace::TraceId;
use quorate_trace::wire::{self, Batch, Span};
use quorate_trace_store::{
    Candidate, Condition, Next, Partial as Limit, Scan, Scanned, StoreError, Summary, TraceStore,
};

use super::partial::NEEDS_MEMORY;
use super::{EngineError, MetricsCache, Report, Share};
use crate::memory::{Allowance, QueryMemory};
use crate::source::{OpenTrace, Source};
use crate::summary::of_open;
use crate::traceql::{Field, Screen, Spans, Trace};

/// The methods of [`Source`] that the engine uses. A `Source` of unknown size cannot become a trait object itself.
pub(super) trait Local {
    fn store(&self) -> &dyn TraceStore;
    fn metrics_cache(&self) -> Option<&MetricsCache>;
    fn memory(&self) -> &QueryMemory;
    fn missing_spans(&self) -> Option<String>;
    fn open(&self, trace: TraceId) -> Option<OpenTrace>;
    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool;
    fn each_open_if_all_are_kept(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool;
    fn summarise(&self, trace: TraceId, spans: &[Span<'_>], received_ns: u64) -> Summary;
}

impl<S: Source + ?Sized> Local for &S {
    fn store(&self) -> &dyn TraceStore {
        S::store(self)
    }

    fn metrics_cache(&self) -> Option<&MetricsCache> {
        S::metrics_cache(self)
    }

    fn memory(&self) -> &QueryMemory {
        S::query_memory(self)
    }

    fn missing_spans(&self) -> Option<String> {
        S::missing_spans(self)
    }

    fn open(&self, trace: TraceId) -> Option<OpenTrace> {
        S::open(self, trace)
    }

    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        S::each_open(self, each)
    }

    fn each_open_if_all_are_kept(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        S::each_open_if_all_are_kept(self, each)
    }

    fn summarise(&self, trace: TraceId, spans: &[Span<'_>], received_ns: u64) -> Summary {
        of_open(*self, trace, spans, received_ns)
    }
}

/// The state of one evaluation.
pub(super) struct Node<'a> {
    pub(super) source: &'a dyn Local,
    pub(super) share: Share<'a>,
    pub(super) report: Report,
    pub(super) deadline: Option<Instant>,
    time_limit: Duration,
    pub(super) allowance: Allowance,
    /// The open traces that were visited. A scan of the store skips them, in case they were sealed in between.
    pub(super) visited: HashSet<TraceId, ahash::RandomState>,
    /// Those of them that have a stored part.
    pub(super) amended: Vec<TraceId>,
}

impl<'a> Node<'a> {
    pub(super) fn new(
        source: &'a dyn Local,
        share: Share<'a>,
        time_limit: Duration,
        allowance: Allowance,
    ) -> Self {
        Node {
            source,
            share,
            report: Report::default(),
            deadline: Instant::now().checked_add(time_limit),
            time_limit,
            allowance,
            visited: HashSet::default(),
            amended: Vec::new(),
        }
    }

    /// Reports that the result has outgrown its allowance. A trial asks for more memory instead.
    pub(super) fn warn_of_memory(&mut self, warning: &str) {
        self.report.warn(match self.allowance.is_trial {
            true => NEEDS_MEMORY,
            false => warning,
        });
    }

    /// Runs one of the store's scans over the stored traces of the share that overlap the time range.
    pub(super) fn scan(
        &mut self,
        range_ns: &RangeInclusive<u64>,
        condition: Condition,
        run: impl FnOnce(&dyn TraceStore, &Scan<'_>) -> Result<Scanned, StoreError>,
    ) -> Result<(), EngineError> {
        let (share, visited) = (self.share, &self.visited);
        let filter = |id| share.has_stored(id) && !visited.contains(&id);
        let mut scan = Scan::default();
        (scan.start_ns, scan.end_ns) = (*range_ns.start(), *range_ns.end());
        scan.condition = condition;
        scan.deadline = self.deadline;
        scan.max_trace_bytes = self.source.memory().trace_bytes();
        if share.stored.is_some() || !visited.is_empty() {
            scan.filter = Some(&filter);
        }
        let scanned = run(self.source.store(), &scan)?;
        self.report.examined += scanned.examined;
        self.report.span_bytes += scanned.span_bytes;
        if let Some((trace, more)) = scanned.cut {
            self.warn_of_cut(trace, more);
        }
        let is_reported = |limit: &Limit| *limit == Limit::Memory && scanned.cut.is_some();
        if let Some(limit) = scanned.partial.filter(|limit| !is_reported(limit)) {
            self.warn_of(limit);
        }
        // The evaluation of a trace gives up at the deadline too.
        if scanned.examined > 0 && self.is_overdue() {
            self.warn_of(Limit::Time);
        }
        Ok(())
    }

    /// Visits the spans of the stored traces that overlap the time range and may meet the condition.
    pub(super) fn visit_stored(
        &mut self,
        range_ns: &RangeInclusive<u64>,
        condition: Condition,
        query: &Spans,
        is_piecewise: bool,
        visit: &mut dyn FnMut(TraceId, &Trace<'_>) -> Next,
    ) -> Result<(), EngineError> {
        let memory = self.source.memory();
        self.scan(range_ns, condition, |store, scan| {
            store.scan_traces(scan, &mut |candidate| {
                with_trace(
                    memory,
                    candidate,
                    scan,
                    query,
                    is_piecewise,
                    &mut |summary, trace| visit(summary.trace_id, trace),
                )
            })
        })
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.deadline.is_some_and(|end| Instant::now() >= end)
    }

    /// Reports that a trace, and `more` others, were too large to be examined whole.
    pub(super) fn warn_of_cut(&mut self, trace: TraceId, more: u64) {
        let mebibytes = self.source.memory().trace_bytes() >> 20;
        self.report.warn(match more {
            0 => format!("Trace {trace} is larger than {mebibytes} MiB; only a part of its spans was examined."),
            _ => format!("Trace {trace} and {more} more are larger than {mebibytes} MiB; only a part of their spans was examined."),
        });
    }

    pub(super) fn warn_of(&mut self, limit: Limit) {
        self.report.warn(match limit {
            Limit::Time => format!(
                "The time limit of {:?} was reached before all traces were examined. Choose a shorter time range or more selective conditions.",
                self.time_limit
            ),
            other => format!("The answer is partial, because {other}."),
        });
    }
}

/// Reads and parses the spans of a stored trace for evaluation. Of a long trace, `work` gets each piece if the query `is_piecewise`,
/// and otherwise an excerpt, unless the trace cannot match the `query`. Returns the last result of `work`, or [`Next::Stop`] if the
/// scan's deadline passes during the wait for memory.
pub(super) fn with_trace(
    memory: &QueryMemory,
    candidate: &mut Candidate<'_>,
    scan: &Scan<'_>,
    query: &Spans,
    is_piecewise: bool,
    work: &mut dyn FnMut(&Summary, &Trace<'_>) -> Next,
) -> Result<Next, StoreError> {
    let mut work = |summary: &Summary, spans: &[Span<'_>]| {
        work(
            summary,
            &Trace::new(spans, scan.deadline).with_summary(summary),
        )
    };
    let examined = memory.with_trace(candidate.size_bytes(), scan.deadline, || {
        if is_piecewise && candidate.is_long() {
            return candidate.each_piece(&mut work);
        }
        if candidate.is_long() && !may_match(candidate, scan, query)? {
            return Ok(Next::Continue);
        }
        let batch = parse(candidate.spans()?).map_err(std::io::Error::other)?;
        Ok(work(candidate.summary(), &Vec::from_iter(batch.spans())))
    });
    examined.unwrap_or(Ok(Next::Stop))
}

fn may_match(
    candidate: &mut Candidate<'_>,
    scan: &Scan<'_>,
    query: &Spans,
) -> Result<bool, StoreError> {
    let mut screen = Screen::new(query, Field::needs_tree);
    let next = candidate.each_piece(&mut |summary, spans| match screen
        .add(&Trace::new(spans, scan.deadline).with_summary(summary))
    {
        true => Next::Stop,
        false => Next::Continue,
    })?;
    Ok(next == Next::Stop)
}

/// Parses spans that intake has accepted. They are not refused because of limits that have changed since.
pub(crate) fn parse(body: Bytes) -> Result<Batch, EngineError> {
    let lenient = wire::Limits {
        attributes: u32::MAX,
        nesting: 100,
    };
    Batch::scan(body, &lenient).map_err(|error| EngineError::Unreadable(error.to_string()))
}
