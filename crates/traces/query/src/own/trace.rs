//! The full report on one trace: its spans, and their analysis at query time.

use std::borrow::Cow;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::response::{IntoResponse, Response};
use quorate_analysis::{
    Edge, Fault, Problem, ProblemKind, RootCause, Segment, ServiceSkew, Severity,
};
use quorate_trace::wire::Span;
use quorate_trace::{SpanId, TraceId};
use serde::Serialize;

use super::as_json;
use super::search::SummaryView;
use crate::error::Error;
use crate::examine::{Examined, examine, load_linked};
use crate::load::{Loaded, load};
use crate::source::{Limits, Source};
use crate::summary::of_open;
use crate::view::SpanView;
use crate::warnings;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TraceView<'a> {
    summary: SummaryView<'a>,
    phase: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    age_ms: Option<u64>,
    /// The spans that sampling dropped before it kept the trace.
    #[serde(skip_serializing_if = "Option::is_none")]
    dropped_spans: Option<u32>,
    spans: Vec<SpanView<'a>>,
    problems: Vec<&'a Problem>,
    missing: Vec<MissingView<'a>>,
    skew: &'a [ServiceSkew],
    critical_path: &'a [Segment],
    edges: &'a [Edge],
    faults: &'a [Fault],
    root_causes: &'a [RootCause],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MissingView<'a> {
    span_id: SpanId,
    children: &'a [SpanId],
    message: &'a str,
}

/// The JSON of a trace. If `known` has the entity tag of its current state, the answer is 304 and nothing is analysed.
pub(super) fn answer(
    source: &dyn Source,
    limits: &Limits,
    id: TraceId,
    known: &str,
) -> Result<Response, Error> {
    let loaded = load(source, limits, id)?;
    let spans = loaded.spans();
    let linked = load_linked(source, limits, &spans);
    let tag = entity_tag(&loaded, &linked.0);
    let headers = [(ETAG, format!("W/{tag}"))];
    if known.contains(&tag) {
        return Ok((StatusCode::NOT_MODIFIED, headers).into_response());
    }
    let found = examine(source, &loaded, &spans, linked);
    let summary = match &loaded.summary {
        Some(summary) => Cow::Borrowed(summary),
        None => Cow::Owned(of_open(source, id, &spans, loaded.received_ns())),
    };
    let missing = found
        .structure
        .graph
        .missing
        .iter()
        .map(|missing| MissingView {
            span_id: missing.span_id,
            children: &missing.children,
            message: &missing.message,
        });
    let left_out = loaded.partial().into_iter().chain(loaded.sampled_part());
    let left_out = left_out.map(|message| Problem {
        kind: ProblemKind::More,
        severity: Severity::Warning,
        span_id: None,
        message,
    });
    let left_out = Vec::from_iter(left_out);
    let gaps = [&loaded.warnings[..], &found.gaps[..]].concat();
    let view = TraceView {
        summary: SummaryView::from(&*summary),
        phase: loaded.phase,
        age_ms: loaded.age_ms,
        dropped_spans: Some(loaded.dropped_spans).filter(|count| *count > 0),
        spans: span_views(&spans, &found),
        problems: left_out.iter().chain(found.problems()).collect(),
        missing: missing.collect(),
        skew: &found.structure.timeline.skew,
        critical_path: &found.critical_path,
        edges: &found.edges,
        faults: &found.faults,
        root_causes: &found.root_causes,
        warnings: &gaps,
    };
    let json = serde_json::to_string(&view)?;
    Ok(warnings::http((headers, as_json(json)), &gaps))
}

/// The tag is weak, because the age of an open trace and the latency history change without it.
fn entity_tag(loaded: &Loaded, linked: &[Loaded]) -> String {
    // The keys of this hasher are fixed, so the nodes of a cluster agree.
    let mut hasher = DefaultHasher::new();
    env!("CARGO_PKG_VERSION").hash(&mut hasher);
    for trace in std::iter::once(loaded).chain(linked) {
        trace.state().hash(&mut hasher);
    }
    format!("\"{:016x}\"", hasher.finish())
}

fn span_views<'a>(spans: &[Span<'a>], found: &Examined) -> Vec<SpanView<'a>> {
    let critical: HashSet<u32> = found.critical_path.iter().map(|part| part.span).collect();
    let times = found.structure.timeline.adjusted.iter();
    let spans = (0u32..).zip(spans).zip(times);
    let view = |((at, span), adjusted): ((u32, &Span<'a>), &(u64, u64))| {
        let group = found.attempt_groups[at as usize];
        SpanView::new(span, *adjusted, critical.contains(&at), group)
    };
    spans.map(view).collect()
}
