//! Loads a whole trace: its sealed and its open spans.

use std::collections::HashSet;
use std::hash::Hash;

use quorate_trace::TraceId;
use quorate_trace::wire::{Batch, Span};
use quorate_trace_store::Summary;

use crate::engine::{Fetch, Fetched, parse_spans};
use crate::error::Error;
use crate::memory::ANSWER_FACTOR;
use crate::parameters::now_ns;
use crate::source::{Limits, Source};

/// A trace is large above this fraction of [`Limits::answer_bytes`], or if a small query has no memory for it.
const LARGE_SHARE: usize = 16;

/// A trace as it is now.
pub(crate) struct Loaded {
    /// Absent while nothing of it is sealed.
    pub(crate) summary: Option<Summary>,
    /// The spans that sampling dropped before it kept the trace.
    pub(crate) dropped_spans: u32,
    /// `sealed`, or the phase of its assembly.
    pub(crate) phase: &'static str,
    /// Milliseconds since the first span that is not sealed arrived.
    pub(crate) age_ms: Option<u64>,
    /// The reasons why spans may be missing: the trace is too large, or a node did not answer.
    pub(crate) warnings: Vec<String>,
    batch: Batch,
}

impl Loaded {
    /// All warnings as one text, if there are any.
    pub(crate) fn partial(&self) -> Option<String> {
        (!self.warnings.is_empty()).then(|| self.warnings.join(" "))
    }

    /// A sentence about the spans that the trace has lost to sampling, if there are any.
    pub(crate) fn sampled_part(&self) -> Option<String> {
        let count = self.dropped_spans;
        (count > 0).then(|| {
            format!("Tail sampling dropped {count} of the trace's spans before a later one matched a policy.")
        })
    }

    /// When the first span that is not sealed arrived, in nanoseconds since 1970.
    pub(crate) fn received_ns(&self) -> u64 {
        now_ns().saturating_sub(self.age_ms.unwrap_or(0) * 1_000_000)
    }

    /// A value that changes when the trace does. Spans are only ever added, so their number and size stand for them.
    pub(crate) fn state(&self) -> impl Hash {
        let revision = self.summary.as_ref().map(|summary| summary.revision);
        let spans = (self.batch.len(), self.size(), self.dropped_spans);
        (revision, self.phase, spans, &self.warnings)
    }

    /// Bytes of its spans.
    pub(crate) fn size(&self) -> usize {
        self.batch.body().len()
    }

    /// Its spans. A span that arrived again while it is sealed already is there once; one that differs
    /// from the sealed one of the same id is there too, unless it was exported before it was finished.
    pub(crate) fn spans(&self) -> Vec<Span<'_>> {
        let mut spans: Vec<_> = self.batch.spans().collect();
        if self.age_ms.is_some() && self.summary.is_some() {
            let mut seen = HashSet::with_capacity(spans.len());
            spans.retain(|span| seen.insert(span.bytes()));
        }
        quorate_analysis::remove_unfinished_copies(&mut spans);
        spans
    }
}

/// Loads a trace, or an excerpt if it is larger than [`Limits::answer_bytes`].
pub(crate) fn load(source: &dyn Source, limits: &Limits, id: TraceId) -> Result<Loaded, Error> {
    let fetch = |max_bytes, cut| Fetch {
        trace: id,
        max_bytes,
        cut,
    };
    let memory = source.query_memory();
    let small_bytes = (limits.answer_bytes / LARGE_SHARE).min(memory.small_bytes() / ANSWER_FACTOR);
    let mut answer = fetch(small_bytes, false).run(source)?;
    if answer.value.is_large {
        memory.enlarge(limits.wait)?;
        answer = fetch(limits.answer_bytes, true).run(source)?;
    }
    let (fetched, mut report): (Fetched, _) = (answer.value, answer.report);
    if fetched.sealed.is_none() && fetched.open.is_none() {
        // The trace may be on a node that did not answer.
        return Err(match report.is_complete() {
            true => Error::NotFound,
            false => Error::Incomplete(report.message()),
        });
    }
    if fetched.spans.len() > limits.answer_bytes {
        return Err(Error::TooLarge {
            bytes: fetched.spans.len(),
            most: limits.answer_bytes,
        });
    }
    let batch = parse_spans(fetched.spans)?;
    let loaded = batch.len();
    if let Some(all) = fetched.cut_from.filter(|all| loaded < *all) {
        report.warn(format!(
            "The trace is too large to be shown whole: these are {loaded} of its {all} spans."
        ));
    }
    Ok(Loaded {
        dropped_spans: fetched.sealed.as_ref().map_or(0, |it| it.dropped_spans),
        summary: fetched.sealed.map(|sealed| sealed.summary),
        phase: fetched.open.map_or("sealed", |(phase, _)| phase.0),
        age_ms: fetched.open.map(|(_, age_ms)| age_ms),
        warnings: report.warnings,
        batch,
    })
}

/// Loads a trace for those who have no form for one without spans, of which sampling has left the
/// decision only.
pub(crate) fn load_spans(
    source: &dyn Source,
    limits: &Limits,
    id: TraceId,
) -> Result<Loaded, Error> {
    let loaded = load(source, limits, id)?;
    match loaded.batch.is_empty() {
        true => Err(Error::NotFound),
        false => Ok(loaded),
    }
}
