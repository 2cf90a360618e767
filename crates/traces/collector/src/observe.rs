//! Statistics from sealed spans: latencies, rates and errors of operations, and the service graph.
//!
//! A trace with more than 1000 spans or 1 MiB is not read again for every late span. The service graph can therefore lack calls
//! whose two spans were sealed in different revisions. When a late parent arrives, the calls to its children are counted if the
//! trace has at most 4 MiB. Beyond that, only a late root is joined to its children, and only to those in a cut of 4 MiB. Spans
//! that sampling dropped are never joined.

use std::sync::Arc;

use quorate_analysis::SpanIndex;
use quorate_trace::wire::Span;

use crate::pipeline::Pipeline;
use crate::telemetry::unix_nanos;

/// The spans of a trace that is being sealed, with the index that all steps of sealing share.
pub(crate) struct Trace<'a> {
    /// The new spans, and then those of earlier revisions.
    pub(crate) spans: Vec<Span<'a>>,
    pub(crate) index: SpanIndex,
    /// The number of new spans.
    new: usize,
}

impl<'a> Trace<'a> {
    pub(crate) fn new(spans: Vec<Span<'a>>, new: usize) -> Self {
        let index = SpanIndex::new(&spans);
        Trace { spans, index, new }
    }

    /// The new spans, and those of earlier revisions.
    pub(crate) fn new_and_earlier(&self) -> (&[Span<'a>], &[Span<'a>]) {
        self.spans.split_at(self.new)
    }

    /// The new spans that have ended. One that was exported several times is counted once, or again if it turns
    /// out to have failed.
    fn to_be_counted(&self) -> impl Iterator<Item = &Span<'a>> {
        let is_known = |at: u32, own: &Span<'_>| {
            let copies = self.index.copies().iter();
            let mut earlier = copies
                .filter(|(copy, counted)| *counted == at && *copy as usize >= self.new)
                .map(|(copy, _)| &self.spans[*copy as usize]);
            earlier.any(|copy| copy.end > 0 && copy.status == own.status)
        };
        (0..)
            .zip(&self.spans[..self.new])
            .filter(move |(at, span)| {
                span.end > 0 && self.index.contains(*at) && !is_known(*at, span)
            })
            .map(|(_, span)| span)
    }
}

/// Adds the new spans of a trace to the latency history.
pub(crate) fn learn(pipeline: &Pipeline, trace: &Trace<'_>) {
    let mut history = pipeline.history.write();
    let history = Arc::make_mut(&mut history);
    trace.to_be_counted().for_each(|span| history.observe(span));
}

/// Counts a revision in the span metrics and the service graph, whether its trace is kept or not. To be called once the
/// revision is stored, so that a retry does not count twice.
pub(crate) fn count(pipeline: &Pipeline, trace: &Trace<'_>) {
    // The region of a span counts it, so that the metrics of all regions can be added up.
    let mut own = trace
        .to_be_counted()
        .filter(|span| !pipeline.is_foreign(span));
    pipeline.span_metrics.observe_each(&mut own);
    let graph = &pipeline.service_graph;
    match trace.new_and_earlier() {
        (new, []) => graph.observe_indexed(new, &trace.index, unix_nanos()),
        (new, earlier) => graph.observe_amended(new, earlier, unix_nanos()),
    }
}
