//! Analysis of a trace at query time, with the current patterns. Which spans of a sealed trace were unusually slow is
//! taken from its summary, because the latency history changes.

use quorate_analysis::{
    Causality, Edge, Fault, Graph, GraphReport, Problem, ProblemKind, RootCause, Segment, Severity,
    Timeline, TraceFaults, attempt_groups, critical_path, detect, edges, keep_verdict,
    linked_traces, root_causes,
};
use quorate_trace::Verdict;
use quorate_trace::wire::Span;
use quorate_trace_store::Summary;

use crate::error::Error;
use crate::jaeger::Warnings;
use crate::load::{Loaded, load_spans};
use crate::source::{Limits, Source};

/// Missing parents that a sentence names.
const NAMED_MAX: usize = 5;

/// The results of analysing a trace.
pub(crate) struct Examined {
    pub(crate) structure: Structure,
    pub(crate) critical_path: Vec<Segment>,
    pub(crate) edges: Vec<Edge>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) root_causes: Vec<RootCause>,
    /// Per span: the number that its equal attempts share, if it has failed.
    pub(crate) attempt_groups: Vec<Option<u32>>,
    /// Contradictory links, and linked traces that were not analysed.
    of_links: Vec<Problem>,
    /// The reasons why root causes in linked traces may be missing.
    pub(crate) gaps: Vec<String>,
}

/// Structure and times of a trace, which say whether it can be trusted.
pub(crate) struct Structure {
    pub(crate) graph: GraphReport,
    pub(crate) timeline: Timeline,
}

/// Structure and times only.
pub(crate) fn structure(spans: &[Span<'_>]) -> Structure {
    let graph = Graph::new(spans);
    Structure {
        graph: GraphReport::new(&graph),
        timeline: Timeline::new(&graph),
    }
}

impl Examined {
    pub(crate) fn problems(&self) -> impl Iterator<Item = &Problem> {
        let Structure { graph, timeline } = &self.structure;
        let parts = [&graph.problems, &timeline.problems, &self.of_links];
        parts.into_iter().flatten()
    }
}

/// Runs the full analysis. The cause of a fault may be in one of the [linked traces](load_linked).
pub(crate) fn examine(
    source: &dyn Source,
    loaded: &Loaded,
    spans: &[Span<'_>],
    (linked, mut of_links): (Vec<Loaded>, Vec<Problem>),
) -> Examined {
    let others: Vec<Vec<Span<'_>>> = linked.iter().map(Loaded::spans).collect();
    let all = std::iter::once(spans).chain(others.iter().map(Vec::as_slice));
    let graphs: Vec<_> = all.map(Graph::new).collect();
    let (patterns, history) = (source.patterns(), source.history());
    let parts: Vec<_> = graphs
        .iter()
        .zip(std::iter::once(loaded).chain(&linked))
        .map(|(graph, loaded)| {
            let timeline = Timeline::new(graph);
            let path = critical_path(graph, &timeline);
            let mut faults = detect(graph, &patterns, &history);
            if let Some(summary) = &loaded.summary {
                let stored = summary.faults.iter();
                let stored = stored.map(|fault| (&*fault.kind, fault.severity, &*fault.message));
                // Spans that arrived since have no stored verdict.
                let is_complete =
                    summary.faults.len() < Summary::FAULTS_MAX && loaded.age_ms.is_none();
                keep_verdict(graph, &mut faults, stored, is_complete);
            }
            (timeline, path, faults)
        })
        .collect();
    let mut builder = Causality::builder();
    graphs.iter().for_each(|graph| builder.add(graph));
    let causality = builder.build();
    let traces: Vec<_> = graphs
        .iter()
        .zip(&parts)
        .map(|(graph, (timeline, critical_path, faults))| TraceFaults {
            graph,
            timeline,
            critical_path,
            faults,
        })
        .collect();
    let root_causes = root_causes(&traces, &causality);
    let graph = &graphs[0];
    let (report, edges) = (GraphReport::new(graph), edges(graph));
    let (timeline, critical_path, faults) = parts.into_iter().next().unwrap_or_default();
    // Without a fault, no cause is looked for.
    if faults.is_empty() {
        of_links.clear();
    }
    let gaps = of_links
        .iter()
        .filter(|it| it.severity == Severity::Warning);
    let gaps = gaps.map(|problem| problem.message.clone()).collect();
    of_links.extend(causality.problems());
    Examined {
        structure: Structure {
            graph: report,
            timeline,
        },
        critical_path,
        edges,
        faults,
        root_causes,
        attempt_groups: attempt_groups(graph),
        of_links,
        gaps,
    }
}

/// Loads the traces that the spans link to, and reports those that were left out.
pub(crate) fn load_linked(
    source: &dyn Source,
    limits: &Limits,
    spans: &[Span<'_>],
) -> (Vec<Loaded>, Vec<Problem>) {
    let mut problems = Vec::new();
    let mut report = |severity, message| {
        problems.push(Problem {
            kind: ProblemKind::More,
            severity,
            span_id: None,
            message,
        });
    };
    let most = limits.linked_traces;
    let ids = linked_traces(spans, most.saturating_add(1));
    if ids.len() > most {
        let message =
            format!("Root causes were looked for in only the first {most} linked traces.");
        report(Severity::Warning, message);
    }
    let mut linked = Vec::new();
    for id in ids.into_iter().take(most) {
        match load_spans(source, limits, id) {
            Ok(loaded) => {
                if let Some(reason) = loaded.partial() {
                    let message = format!("The linked trace {id} may lack spans. {reason}");
                    report(Severity::Warning, message);
                }
                linked.push(loaded);
            }
            Err(Error::NotFound) => {
                let message = format!(
                    "The linked trace {id} is not stored, so a root cause in it cannot be found."
                );
                report(Severity::Info, message);
            }
            Err(error) => {
                let message = format!(
                    "The linked trace {id} could not be read, so a root cause may be missing: {error}."
                );
                report(Severity::Warning, message);
            }
        }
    }
    (linked, problems)
}

/// The verdict on a trace, what is missing, and how clocks differ, in sentences for those whose form has
/// no other place for them. A trace without any is complete.
pub(crate) fn warnings(loaded: &Loaded, spans: &[Span<'_>]) -> Warnings {
    let Structure { graph, timeline } = structure(spans);
    let mut warnings = Warnings::default();
    warnings.trace.extend(loaded.partial());
    warnings.trace.extend(verdict(loaded, &graph));
    for skew in &timeline.skew {
        let (seconds, direction) = match skew.offset_ns {
            ahead @ ..0 => (ahead.unsigned_abs() as f64 / 1e9, "ahead"),
            behind => (behind as f64 / 1e9, "behind"),
        };
        warnings.trace.push(format!(
            "The clock of {} seems to be {seconds:.6} s {direction}; times are shown as they were recorded.",
            skew.service
        ));
    }
    let mut at_span = std::collections::HashMap::new();
    for problem in graph.problems.iter().chain(&timeline.problems) {
        match problem.span_id {
            Some(span) => at_span
                .entry(span)
                .or_insert_with(Vec::new)
                .push(problem.message.clone()),
            None if !warnings.trace.contains(&problem.message) => {
                warnings.trace.push(problem.message.clone());
            }
            None => {}
        }
    }
    // A parent that is missing is said where its children are: it has no place of its own.
    for missing in &graph.missing {
        for child in &missing.children {
            at_span
                .entry(*child)
                .or_default()
                .push(missing.message.clone());
        }
    }
    for (at, span) in spans.iter().enumerate() {
        if let Some(said) = at_span.remove(&span.span_id) {
            warnings.spans.insert(at, said);
        }
    }
    warnings
}

fn verdict(loaded: &Loaded, graph: &GraphReport) -> Option<String> {
    let named = graph
        .missing
        .iter()
        .take(NAMED_MAX)
        .map(|missing| missing.span_id.to_string());
    let mut missing = named.collect::<Vec<_>>().join(", ");
    if graph.missing_count > NAMED_MAX {
        missing.push_str(" and others");
    }
    let missing = match graph.missing_count {
        0 => String::new(),
        count => format!(
            " Spans that others name as their parent and that are not here: {count} ({missing})."
        ),
    };
    if loaded.age_ms.is_some() {
        let phase = loaded.phase;
        return Some(format!(
            "Not sealed yet ({phase}): more of it may arrive.{missing}"
        ));
    }
    if let Some(reason) = loaded.sampled_part() {
        return Some(format!("Incomplete. {reason}{missing}"));
    }
    match loaded.summary.as_ref()?.completeness.verdict {
        Verdict::Complete => None,
        Verdict::Incomplete if !missing.is_empty() => Some(format!("Incomplete.{missing}")),
        Verdict::Incomplete if graph.root_count == 0 => {
            Some("Incomplete: it has no root.".to_owned())
        }
        Verdict::Incomplete => Some(
            "Incomplete: the trace reached its deadline before its quiet period ended.".to_owned(),
        ),
        Verdict::Evicted => Some(format!(
            "Sealed early, to stay within the memory for open traces; more of it may follow.{missing}"
        )),
    }
}
