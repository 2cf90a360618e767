//! Visits to the open and the stored traces of one node, within the time limit.

use std::collections::HashSet;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_analysis::{Graph, GraphReport, times};
use quorate_trace::TraceId;
use quorate_trace::wire::{self, Batch, Span};
use quorate_trace_store::{
    Condition, Next, Partial as Limit, Scan, Scanned, StoreError, Summary, TraceStore,
};

use super::{EngineError, MetricsCache, Report, Share};
use crate::parameters::now_ns;
use crate::source::{OpenTrace, Source};
use crate::summary::of_open;
use crate::traceql::Trace;

/// An open trace that misses nothing is normally sealed or dropped in a moment, and is not listed before. One that is
/// older than this is still receiving spans, or waits for a long quiet window.
const LONG_RUNNING_MS: u64 = 10_000;

/// The maximum size of a trace that a scan reads whole.
const TRACE_BYTES_MAX: usize = 64 << 20;

/// The methods of [`Source`] that the engine uses. A `Source` of unknown size cannot become a trait object itself.
pub(super) trait Local {
    fn store(&self) -> &dyn TraceStore;
    fn metrics_cache(&self) -> Option<&MetricsCache>;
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
    /// The open traces that were visited. A scan of the store skips them, in case they were sealed in between.
    visited: HashSet<TraceId, ahash::RandomState>,
}

/// Receives open traces. Checking whether a trace may be listed is expensive, so the visitor selects first.
pub(super) trait OpenVisitor {
    /// Whether the visitor also gets the traces that are about to be sealed, provided that they will be stored.
    fn wants_newest(&self) -> bool {
        false
    }

    fn wants(&mut self, id: TraceId, trace: &Trace<'_>) -> bool;
    fn add(&mut self, id: TraceId, trace: &Trace<'_>);
}

impl<'a> Node<'a> {
    pub(super) fn new(source: &'a dyn Local, share: Share<'a>, time_limit: Duration) -> Self {
        Node {
            source,
            share,
            report: Report::default(),
            deadline: Instant::now().checked_add(time_limit),
            time_limit,
            visited: HashSet::default(),
        }
    }

    /// Calls `each` with the spans of all open traces of the share.
    pub(super) fn each_open(&mut self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) {
        self.each_open_with(false, &mut |id, spans, _| each(id, spans));
    }

    /// As [`Node::each_open`], with the newest traces if they are wanted and sampling drops none. The last argument of `each`
    /// says whether that is the case.
    fn each_open_with(
        &mut self,
        wants_newest: bool,
        each: &mut dyn FnMut(TraceId, &[Span<'_>], bool),
    ) {
        let mut is_overdue = false;
        let mut visit = |id: TraceId, spans: &[Span<'_>], has_newest: bool| {
            is_overdue = is_overdue || self.is_overdue();
            if !is_overdue && self.share.has_open(id) {
                each(id, spans, has_newest);
            }
        };
        let source = self.source;
        let is_complete = (wants_newest
            && source.each_open_if_all_are_kept(&mut |id, spans| visit(id, spans, true)))
            || source.each_open(&mut |id, spans| visit(id, spans, false));
        if is_overdue {
            self.warn_of(Limit::Time);
        }
        if !is_complete {
            let warning = "There are too many open traces; some of them were not examined.";
            self.report.warn(warning);
        }
    }

    /// Visits the open traces that overlap the time range. Call this before the scan of the store: a trace that is sealed
    /// in between is then seen once.
    ///
    /// A trace of which a part is stored is represented by that part, until the rest amends it.
    pub(super) fn visit_open(
        &mut self,
        range_ns: &RangeInclusive<u64>,
        visitor: &mut dyn OpenVisitor,
    ) -> Result<(), EngineError> {
        let (source, deadline) = (self.source, self.deadline);
        let (mut visited, mut examined, mut result) = (HashSet::default(), 0, Ok(()));
        self.each_open_with(visitor.wants_newest(), &mut |id, spans, has_newest| {
            examined += 1;
            // A trace without any time begins now, as far as is known.
            let (start, duration) = times::extent(spans).unwrap_or_else(|| (now_ns(), 0));
            if start > *range_ns.end() || start.saturating_add(duration) < *range_ns.start() {
                return;
            }
            let trace = Trace::new(spans, deadline);
            if result.is_ok() && visitor.wants(id, &trace) {
                match is_listed(source, id, spans, has_newest) {
                    Ok(false) => {}
                    Ok(true) => {
                        visited.insert(id);
                        visitor.add(id, &trace);
                    }
                    Err(error) => result = Err(error),
                }
            }
        });
        self.visited = visited;
        self.report.examined += examined;
        Ok(result?)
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
        scan.max_trace_bytes = TRACE_BYTES_MAX;
        if share.stored.is_some() || !visited.is_empty() {
            scan.filter = Some(&filter);
        }
        let scanned = run(self.source.store(), &scan)?;
        self.report.examined += scanned.examined;
        self.report.span_bytes += scanned.span_bytes;
        if let Some(limit) = scanned.partial {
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
        visit: &mut dyn FnMut(TraceId, &Trace<'_>) -> Next,
    ) -> Result<(), EngineError> {
        self.scan(range_ns, condition, |store, scan| {
            store.scan_traces(scan, &mut |candidate| {
                let spans = candidate.spans()?;
                let summary = candidate.summary();
                with_trace(spans, summary, scan, |trace| visit(summary.trace_id, trace))
            })
        })
    }

    fn is_overdue(&self) -> bool {
        self.deadline.is_some_and(|end| Instant::now() >= end)
    }

    fn warn_of(&mut self, limit: Limit) {
        self.report.warn(match limit {
            Limit::Time => format!(
                "The time limit of {:?} was reached before all traces were examined. Choose a shorter time range or more selective conditions.",
                self.time_limit
            ),
            Limit::Memory => format!(
                "A trace is larger than {} MiB; only its first spans were examined.",
                TRACE_BYTES_MAX >> 20
            ),
            other => format!("The answer is partial, because {other}."),
        });
    }
}

fn is_listed(
    source: &dyn Local,
    id: TraceId,
    spans: &[Span<'_>],
    has_newest: bool,
) -> Result<bool, StoreError> {
    if source.store().get_part(id, 0)?.is_some() {
        return Ok(false);
    }
    if has_newest {
        return Ok(true);
    }
    let graph = GraphReport::new(&Graph::new(spans));
    let is_long_running = |open: OpenTrace| open.age_ms >= LONG_RUNNING_MS;
    Ok(graph.root_count == 0
        || graph.missing_count > 0
        || source.open(id).is_some_and(is_long_running))
}

/// Parses the spans of a stored trace for evaluation.
pub(super) fn with_trace<T>(
    spans: Bytes,
    summary: &Summary,
    scan: &Scan<'_>,
    work: impl FnOnce(&Trace<'_>) -> T,
) -> Result<T, StoreError> {
    let batch = parse(spans).map_err(std::io::Error::other)?;
    let spans: Vec<_> = batch.spans().collect();
    Ok(work(
        &Trace::new(&spans, scan.deadline).with_summary(summary),
    ))
}

/// Parses spans that intake has accepted. They are not refused because of limits that have changed since.
pub(crate) fn parse(body: Bytes) -> Result<Batch, EngineError> {
    let lenient = wire::Limits {
        attributes: u32::MAX,
        nesting: 100,
    };
    Batch::scan(body, &lenient).map_err(|error| EngineError::Unreadable(error.to_string()))
}
