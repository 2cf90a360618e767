//! Trace analysis: structure, clock skew, critical path, faults and root causes.
//!
//! Everything here reads the spans of traces (`&[Span]`, views of the bytes that were received) and is a
//! pure function of them: no clock, no I/O, no threads, and the same result every time. Traces are untrusted
//! input, so nothing recurses, every list of a report is limited, and everything except sorting takes linear
//! time.
//!
//! - [`SpanIndex`] says which span an id stands for, if a span arrived twice or caller and callee share an id.
//! - [`Graph`] makes a forest of any set of spans; [`GraphReport`] lists the structural problems: missing
//!   parents, cycles, several roots, duplicates.
//! - [`Timeline`] estimates the clock skew between the services and has corrected times beside the raw ones.
//! - [`critical_path`] finds the parts of spans that determine the duration of the trace.
//! - [`Causality`] answers which span could have influenced which, across traces too.
//! - [`detect`] finds faults by the configured [`Patterns`] and each operation's [`History`].
//! - [`root_causes`] ranks the spans that explain the faults.
//! - [`incident`] compares the traces of an incident with normal ones, and ranks the services.
//!
//! [`analyse`] does all of that, for a user who views a trace. [`faults_of`] does the part that every trace
//! needs when it is sealed, and costs almost nothing for a healthy one.
//!
//! ```
//! use quorate_analysis::{History, Patterns, analyse};
//! use quorate_trace::wire::{Batch, Limits};
//!
//! let stored = bytes::Bytes::new(); // an OTLP `TracesData` message
//! let batch = Batch::scan(stored, &Limits::default())?;
//! let spans: Vec<_> = batch.spans().collect();
//! let analysis = analyse(&spans, &Patterns::default(), &History::default());
//! assert!(analysis.faults.is_empty());
//! # Ok::<_, quorate_trace::wire::Malformed>(())
//! ```

mod attempts;
mod baseline;
mod blame;
pub mod causality;
mod clock;
#[doc(hidden)]
pub mod conventions;
mod critical_path;
mod failures;
mod faults;
#[doc(hidden)]
pub mod go_pattern;
mod graph;
mod graph_report;
mod histogram;
pub mod history;
pub mod incident;
mod index;
mod interruptions;
mod last_use;
mod latency;
pub mod matching;
pub mod patterns;
pub mod quota;
mod reach;
mod report;
mod requests;
mod root_cause;
mod self_time;
mod sources;
mod storms;
mod timeline;
pub mod times;
mod vector_clock;

#[doc(hidden)]
pub use attempts::attempt_groups;
pub use causality::{
    Causality, CausalityBuilder, Causes, Edge, EdgeKind, Relation, SpanRef, edges,
    is_follows_from_parent, link_kind, linked_traces,
};
pub use critical_path::{Segment, critical_path};
#[doc(hidden)]
pub use failures::reports_error;
pub use faults::{Evidence, FAULTS_MAX, Fault, FaultKind, detect};
pub use graph::Graph;
pub use graph_report::{Duplicate, GraphReport, LISTED_MAX, MISSING_CHILDREN_MAX, Missing};
pub use history::{DECAY_AT, History, OPERATIONS_MAX, Unusual};
pub use index::{INDEXES_BUILT, Parent, SpanIndex, remove_unfinished_copies};
pub use last_use::LastUse;
pub use latency::keep_verdict;
pub use patterns::Patterns;
pub use report::{PROBLEMS_PER_KIND_MAX, Problem, ProblemKind, Severity};
pub use root_cause::{PATH_MAX, ROOT_CAUSES_MAX, RootCause, TraceFaults, root_causes};
pub use timeline::{SKEW_MAX, ServiceSkew, Timeline};
pub use vector_clock::vector_clock;

use std::cell::OnceCell;

use faults::Suspicions;
use quorate_trace::wire::Span;
use serde::Serialize;

/// The full analysis of one trace.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Analysis {
    /// The trace's structure. The report's problems are also in [`Analysis::problems`].
    pub graph: GraphReport,
    /// Problems of structure, timing and causality.
    pub problems: Vec<Problem>,
    /// Services with clock skew.
    pub skew: Vec<ServiceSkew>,
    /// Corrected start and end of every span, in the order of the trace.
    #[serde(skip)]
    pub adjusted: Vec<(u64, u64)>,
    /// The segments that determine the trace's duration, in time order.
    pub critical_path: Vec<Segment>,
    /// Detected faults, the worst first.
    pub faults: Vec<Fault>,
    /// Root causes of the faults, highest score first. Slow spans that did not delay their request have none.
    pub root_causes: Vec<RootCause>,
    /// Causal edges: parent references and links.
    pub edges: Vec<Edge>,
}

/// Runs the full analysis of one trace.
pub fn analyse(spans: &[Span<'_>], patterns: &Patterns, history: &History) -> Analysis {
    analyse_linked(spans, &[], patterns, history)
}

/// Runs the full analysis of one trace, and looks for root causes in linked traces too (see [`linked_traces`]).
/// Each slice in `linked` has the spans of one trace.
pub fn analyse_linked(
    spans: &[Span<'_>],
    linked: &[&[Span<'_>]],
    patterns: &Patterns,
    history: &History,
) -> Analysis {
    let failures = OnceCell::new();
    let graph = Graph::new(spans);
    let faults = Suspicions::scan(spans, patterns, history).examine(&graph, patterns, &failures);
    let own = Found::new(graph, faults);
    let linked = linked.iter().filter(|_| !own.faults.is_empty());
    let others = Vec::from_iter(linked.map(|spans| {
        let graph = Graph::new(spans);
        let faults = detect(&graph, patterns, history);
        Found::new(graph, faults)
    }));
    let traces = Vec::from_iter([&own].into_iter().chain(&others).map(Found::faults));
    let mut builder = Causality::builder();
    if !own.faults.is_empty() || spans.iter().any(has_causes_of_its_own) {
        traces.iter().for_each(|trace| builder.add(trace.graph));
    }
    let (causality, report) = (builder.build(), GraphReport::new(&own.graph));
    Analysis {
        root_causes: root_cause::search(&traces, &causality, failures),
        edges: edges(&own.graph),
        problems: [
            report.problems.clone(),
            own.timeline.problems,
            causality.problems(),
        ]
        .concat(),
        graph: report,
        skew: own.timeline.skew,
        adjusted: own.timeline.adjusted,
        critical_path: own.path,
        faults: own.faults,
    }
}

/// A trace and what was found in it.
struct Found<'t, 's> {
    graph: Graph<'t, 's>,
    timeline: Timeline,
    path: Vec<Segment>,
    faults: Vec<Fault>,
}

impl<'t, 's> Found<'t, 's> {
    fn new(graph: Graph<'t, 's>, faults: Vec<Fault>) -> Self {
        let timeline = Timeline::new(&graph);
        Found {
            path: critical_path(&graph, &timeline),
            faults,
            graph,
            timeline,
        }
    }

    fn faults(&self) -> TraceFaults<'_, 't, 's> {
        TraceFaults {
            graph: &self.graph,
            timeline: &self.timeline,
            critical_path: &self.path,
            faults: &self.faults,
        }
    }
}

/// Whether more than its parent may have caused the span: links, or a vector clock that may contradict.
fn has_causes_of_its_own(span: &Span<'_>) -> bool {
    span.links().next().is_some()
        || span
            .attributes()
            .any(|(key, value)| vector_clock::component(key, &value).is_some())
}

/// The faults of a trace and their root cause.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Faults {
    /// Detected faults, the worst first.
    pub faults: Vec<Fault>,
    /// The root cause with the highest score.
    pub root_cause: Option<RootCause>,
}

/// Finds the faults of a trace and their root cause. A healthy trace costs one pass over its spans; structure
/// and times are analysed only for other traces.
pub fn faults_of(spans: &[Span<'_>], patterns: &Patterns, history: &History) -> Faults {
    let suspicions = Suspicions::scan(spans, patterns, history);
    if suspicions.is_empty() {
        return Faults::default();
    }
    let (graph, failures) = (Graph::new(spans), OnceCell::new());
    let faults = suspicions.examine(&graph, patterns, &failures);
    if faults.is_empty() {
        return Faults::default();
    }
    // Root cause analysis uses the causal order only to follow links.
    let causality = match spans.iter().any(|span| span.links().next().is_some()) {
        true => Causality::of(&graph),
        false => Causality::builder().build(),
    };
    let found = Found::new(graph, faults);
    let causes = root_cause::search(&[found.faults()], &causality, failures);
    Faults {
        root_cause: causes.into_iter().next(),
        faults: found.faults,
    }
}

/// Compares two service namespaces, which are usually empty.
///
/// `==` would pass their unmapped pointers to `memcmp`, which then takes 170 ns instead of 3 ns on processors with AVX-512.
#[doc(hidden)]
#[inline]
pub fn is_same_namespace(one: &str, other: &str) -> bool {
    one.len() == other.len() && (one.is_empty() || one == other)
}
