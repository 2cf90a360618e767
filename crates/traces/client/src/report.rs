//! The report on a trace, in the collector's format. For a trace in a file, the report is computed here.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_analysis::{
    Analysis, Graph, History, Patterns, Timeline, analyse_linked, reports_error, times,
};
use quorate_trace::wire::Span;
use quorate_trace::{SpanId, TraceId, Verdict};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A trace and what the analysis says of it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Report {
    pub summary: Summary,
    /// `sealed`, or the phase of its assembly; none of a trace in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    pub problems: Vec<Problem>,
    pub missing: Vec<Missing>,
    pub skew: Vec<Skew>,
    pub critical_path: Vec<Segment>,
    pub faults: Vec<Fault>,
    pub root_causes: Vec<RootCause>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Summary {
    pub trace_id: TraceId,
    /// Empty without a root, as is the name.
    pub root_service: String,
    pub root_name: String,
    /// The topmost span of a trace without a root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_span: Option<TopSpan>,
    /// Nanoseconds since 1970, in decimal.
    pub start_ns: String,
    pub duration_ns: u64,
    pub spans: u32,
    pub errors: u32,
    pub services: Vec<Service>,
    pub completeness: Completeness,
    #[serde(default)]
    pub root_cause: Option<String>,
}

/// The earliest of the spans whose parents are missing.
#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopSpan {
    pub service: String,
    pub name: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Service {
    pub service: String,
    pub spans: u32,
    pub errors: u32,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Completeness {
    /// None while the trace is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// None if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roots: Option<u32>,
    pub missing_count: u32,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Problem {
    pub kind: String,
    pub severity: String,
    pub span_id: Option<SpanId>,
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Missing {
    pub span_id: SpanId,
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Skew {
    pub service: String,
    pub offset_ns: i64,
    pub uncertainty_ns: u64,
    pub samples: u32,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Segment {
    pub span_id: SpanId,
    pub from_ns: String,
    pub to_ns: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Fault {
    pub kind: String,
    pub severity: String,
    pub span_id: SpanId,
    pub service: String,
    pub operation: String,
    pub message: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RootCause {
    pub span_id: SpanId,
    pub trace_id: TraceId,
    pub service: String,
    pub operation: String,
    pub score: f64,
    pub reasons: Vec<String>,
    pub path: Vec<SpanId>,
    /// The other candidates, if the spans do not show that this one is the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alternatives: Vec<SpanId>,
}

impl Report {
    /// Of a trace that was read from a file, with others that it is linked with.
    pub fn analysed(
        spans: &[Span<'_>],
        linked: &[&[Span<'_>]],
        patterns: &Patterns,
        history: &History,
    ) -> serde_json::Result<Self> {
        let analysis = analyse_linked(spans, linked, patterns, history);
        let mut summary = Summary::of(spans, &Graph::new(spans));
        summary.root_cause = analysis.root_causes.first().map(|cause| cause.sentence());
        let Analysis {
            graph,
            problems,
            skew,
            critical_path,
            faults,
            root_causes,
            ..
        } = analysis;
        Ok(Report {
            summary,
            phase: None,
            problems: as_told(&problems)?,
            missing: as_told(&graph.missing)?,
            skew: as_told(&skew)?,
            critical_path: as_told(&critical_path)?,
            faults: as_told(&faults)?,
            root_causes: as_told(&root_causes)?,
        })
    }
}

/// As it arrives from a collector, so that there is one form to print.
fn as_told<T: DeserializeOwned>(found: &impl Serialize) -> serde_json::Result<T> {
    serde_json::from_value(json!(found))
}

impl Summary {
    /// Of a trace that was read from a file. It is complete if it has a root and nothing is missing: more
    /// of it cannot arrive.
    pub fn of(spans: &[Span<'_>], graph: &Graph<'_, '_>) -> Self {
        let timeline = Timeline::new(graph);
        let starts = timeline.adjusted.iter().map(|(start, _)| *start);
        let root = graph.roots().first().map(|at| graph.span(*at));
        let mut services: BTreeMap<&str, (u32, u32)> = BTreeMap::new();
        let mut missing: Vec<SpanId> = Vec::new();
        for at in graph.topological_order() {
            let span = graph.span(*at);
            let (count, errors) = services.entry(span.service).or_default();
            *count += 1;
            *errors += u32::from(reports_error(span));
        }
        missing.extend(
            graph
                .orphans()
                .iter()
                .filter_map(|at| graph.span(*at).parent),
        );
        missing.sort_unstable();
        missing.dedup();
        let orphans = graph.orphans().iter().map(|at| graph.span(*at));
        let top = orphans.min_by_key(|span| (times::begin(span), Reverse(span.end), span.span_id));
        let is_whole = root.is_some() && missing.is_empty() && graph.cycles().is_empty();
        let services = services
            .into_iter()
            .map(|(service, (spans, errors))| Service {
                service: service.to_owned(),
                spans,
                errors,
            });
        let services: Vec<Service> = services.collect();
        Summary {
            trace_id: spans[0].trace_id,
            root_service: root.map_or_else(String::new, |root| root.service.to_owned()),
            root_name: root.map_or_else(String::new, |root| root.name.to_owned()),
            top_span: top.filter(|_| root.is_none()).map(|top| TopSpan {
                service: top.service.to_owned(),
                name: top.name.to_owned(),
            }),
            start_ns: starts
                .filter(|start| *start > 0)
                .min()
                .unwrap_or(0)
                .to_string(),
            duration_ns: timeline.extent(),
            spans: services.iter().map(|service| service.spans).sum(),
            errors: services.iter().map(|service| service.errors).sum(),
            services,
            completeness: Completeness {
                verdict: Some(match is_whole {
                    true => Verdict::Complete,
                    false => Verdict::Incomplete,
                }),
                roots: Some(graph.roots().len() as u32),
                missing_count: missing.len() as u32,
            },
            root_cause: None,
        }
    }

    /// Nanoseconds since 1970.
    pub fn start(&self) -> u64 {
        self.start_ns.parse().unwrap_or(0)
    }

    /// A short label for the trace's completeness.
    pub fn verdict(&self) -> &'static str {
        match self.completeness.verdict {
            Some(Verdict::Complete) => "complete",
            Some(Verdict::Incomplete) => "incomplete",
            Some(Verdict::Evicted) => "sealed early",
            None => "still open",
        }
    }
}
