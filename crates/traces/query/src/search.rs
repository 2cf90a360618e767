//! Search over all traces: those that are sealed, and those that are still open.
//!
//! An open trace is found by the spans received so far. A trace of which a part is sealed is found by that part: the
//! rest amends it when it is sealed.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use quorate_analysis::{Graph, GraphReport, faults_of, times};
use quorate_trace::wire::{Span, SpanKind};
use quorate_trace::{Completeness, TraceId, Verdict};
use quorate_trace_store::{Found, Query, Summary};

use crate::error::Error;
use crate::load::scan;
use crate::parameters::now_ns;
use crate::source::{OpenTrace, Source};

/// Traces that are wanted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    pub(crate) query: Query,
    /// Whether sealed traces are left out.
    pub(crate) only_open: bool,
}

impl Wanted {
    pub(crate) fn find(&self, source: &dyn Source) -> Result<Found, Error> {
        match self.only_open {
            true => open(source, &self.query, false),
            false => traces(source, &self.query),
        }
    }
}

/// The newest traces that fit, as [`TraceStore::search`](quorate_trace_store::TraceStore::search) finds sealed ones.
pub(crate) fn traces(source: &dyn Source, query: &Query) -> Result<Found, Error> {
    if query.verdict.is_some() {
        return Ok(source.store().search(query)?);
    }
    // Open ones first: what is sealed between the two looks is then found twice, not never.
    let open = open(source, query, false)?;
    Ok(joined(open, source.store().search(query)?, query.limit))
}

/// The newest traces with a span that fits, as
/// [`TraceStore::search_spans`](quorate_trace_store::TraceStore::search_spans) finds sealed ones.
pub(crate) fn spans(source: &dyn Source, query: &Query) -> Result<Found, Error> {
    let open = open(source, query, true)?;
    Ok(joined(
        open,
        source.store().search_spans(query)?,
        query.limit,
    ))
}

fn joined(open: Found, mut found: Found, limit: usize) -> Found {
    let sealed: HashSet<TraceId> = found.summaries.iter().map(|one| one.trace_id).collect();
    let open_ones = open.summaries.into_iter();
    found
        .summaries
        .extend(open_ones.filter(|one| !sealed.contains(&one.trace_id)));
    found
        .summaries
        .sort_by_key(|summary| Reverse((summary.start_ns, summary.trace_id)));
    found.summaries.truncate(limit);
    found.examined += open.examined;
    found.complete &= open.complete;
    found
}

/// The newest open traces that fit.
fn open(source: &dyn Source, query: &Query, of_spans: bool) -> Result<Found, Error> {
    let mut found = Found::default();
    let mut fitting = Vec::new();
    found.complete = source.each_open(&mut |trace, spans| {
        found.examined += 1;
        // A trace without any time begins now, as far as is known.
        let (start, duration) = times::extent(spans).unwrap_or_else(|| (now_ns(), 0));
        let is_wanted = |span: &Span<'_>| {
            query.fits_span(span)
                && (!of_spans || query.fits_times(times::begin(span), span.duration()))
        };
        if (of_spans || query.fits_times(start, duration)) && spans.iter().any(is_wanted) {
            fitting.push((start, trace));
        }
    });
    fitting.sort_unstable_by_key(|one| Reverse(*one));
    for (_, trace) in fitting {
        if found.summaries.len() >= query.limit {
            found.complete = true;
            break;
        }
        // Of a trace that is stored, if only in part, the store tells; none of its spans have to be read for that.
        if source.store().get_part(trace, 0)?.is_some() {
            continue;
        }
        let Some(open) = source.open(trace) else {
            continue;
        };
        let summary = summary(source, trace, open)?;
        // One that misses nothing is sealed in a moment, or dropped.
        let Completeness {
            roots,
            missing_count,
            ..
        } = summary.completeness;
        let misses_something = roots == 0 || missing_count > 0;
        if misses_something && fits_summary(query, &summary) {
            found.summaries.push(summary);
        }
    }
    Ok(found)
}

fn fits_summary(query: &Query, summary: &Summary) -> bool {
    query
        .has_error
        .is_none_or(|wanted| wanted == (summary.errors > 0))
        && query
            .min_severity
            .is_none_or(|least| summary.severity() >= Some(least))
}

fn summary(source: &dyn Source, trace: TraceId, open: OpenTrace) -> Result<Summary, Error> {
    let received_ns = now_ns().saturating_sub(open.age_ms * 1_000_000);
    let batch = scan(open.spans)?;
    let spans: Vec<Span<'_>> = batch.spans().collect();
    Ok(of_open(source, trace, &spans, received_ns))
}

/// The summary of a trace of which nothing is sealed yet.
pub(crate) fn of_open(
    source: &dyn Source,
    trace: TraceId,
    spans: &[Span<'_>],
    received_ns: u64,
) -> Summary {
    let graph = GraphReport::new(&Graph::new(spans));
    let completeness = Completeness {
        verdict: Verdict::Incomplete,
        spans: graph.spans as u32,
        roots: graph.root_count as u32,
        missing: graph.missing.iter().map(|one| one.span_id).collect(),
        missing_count: graph.missing_count as u32,
    };
    let found = faults_of(spans, &source.patterns(), &source.history());
    Summary::of_open(trace, spans, completeness, &found, received_ns)
}

/// The services of all traces, sorted.
pub(crate) fn services(source: &dyn Source) -> Vec<String> {
    let mut services = BTreeSet::from_iter(source.store().services());
    each_span(source, &mut |span| {
        if !services.contains(span.service) {
            services.insert(span.service.to_owned());
        }
    });
    services.into_iter().collect()
}

/// The operations of a service, of one kind or of all, sorted.
pub(crate) fn operations(
    source: &dyn Source,
    service: &str,
    kind: Option<SpanKind>,
) -> Vec<(String, SpanKind)> {
    let mut operations = BTreeSet::from_iter(source.store().operations(service, kind));
    each_span(source, &mut |span| {
        if span.service == service && kind.is_none_or(|kind| kind == span.kind) {
            operations.insert((span.name.to_owned(), span.kind));
        }
    });
    operations.into_iter().collect()
}

fn each_span(source: &dyn Source, each: &mut dyn FnMut(&Span<'_>)) {
    source.each_open(&mut |_, spans| spans.iter().for_each(&mut *each));
}
