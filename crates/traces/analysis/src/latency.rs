//! Unusually slow spans: whether they delayed their request, and how a stored verdict on them is kept.

use hashbrown::HashMap;
use quorate_trace::wire::Span;

use crate::causality::is_detached;
use crate::faults::{Evidence, FAULTS_MAX, Fault, FaultKind, order};
use crate::graph_report::named;
use crate::report::{Nanos, Severity, quoted};
use crate::{Graph, times};

/// Slow spans delayed a request if their time beyond the baseline is this share of its duration...
const DELAYING_SHARE: f64 = 0.4;
/// ...or at least this long.
const DELAYING_NS: u64 = 1_000_000_000;

const AFTER_RATIO: &str = " times the ";

/// Whether unusually slow spans delayed a request of the trace. A request is a tree, or the processing of a message.
///
/// A trace with dozens of spans often has one that is far beyond its 99th percentile, by chance and without effect.
pub(crate) fn delay_a_request(
    graph: &Graph<'_, '_>,
    faults: impl Iterator<Item = (u32, Evidence)>,
) -> bool {
    let mut excess = vec![0; graph.spans().len()];
    for (span, evidence) in faults {
        if let Evidence::UnusualLatency {
            duration_ns,
            p99_ns,
        } = evidence
        {
            excess[span as usize] = duration_ns.saturating_sub(p99_ns);
        }
    }
    // Children come first. The excess of a span includes that of its children, so the larger of the two counts.
    let mut of_children = vec![0_u64; graph.spans().len()];
    graph.topological_order().iter().rev().any(|at| {
        let span = graph.span(*at);
        let delay = excess[*at as usize].max(of_children[*at as usize]);
        match graph.parent(*at) {
            Some(parent) if delay == 0 || !is_detached(span) => {
                let sum = &mut of_children[parent as usize];
                *sum = sum.saturating_add(delay);
                false
            }
            _ => {
                let is_large_share = delay as f64 >= DELAYING_SHARE * times::duration(span) as f64;
                delay >= DELAYING_NS || delay > 0 && is_large_share
            }
        }
    })
}

/// The description of an unusually slow span. [`keep_verdict`] parses the stored descriptions of all releases.
pub(crate) fn message(span: &Span<'_>, p99_ns: u64) -> String {
    format!(
        "{}{:.1}{AFTER_RATIO}{} that it usually stays below.",
        before_ratio(span),
        times::duration(span) as f64 / p99_ns as f64,
        Nanos(p99_ns)
    )
}

fn before_ratio(span: &Span<'_>) -> String {
    format!("{} took {}, ", named(span), Nanos(times::duration(span)))
}

/// Replaces the unusually slow spans among `faults` by those that were found when the trace was sealed, so that its
/// verdict does not depend on how the history has changed since, or on whose history is used.
///
/// `stored` has the kind, severity and message of each stored fault, the worst first. If that list may have been
/// shortened (`is_complete` is false), slow spans that were found only now are kept too.
pub fn keep_verdict<'a>(
    graph: &Graph<'_, '_>,
    faults: &mut Vec<Fault>,
    stored: impl IntoIterator<Item = (&'a str, Severity, &'a str)>,
    is_complete: bool,
) {
    let stored = stored.into_iter();
    let mut stored = stored
        .filter(|(kind, ..)| *kind == FaultKind::UnusualLatency.name())
        .peekable();
    let mut recalled: Vec<Fault> = Vec::new();
    if stored.peek().is_some() {
        let mut spans: HashMap<String, Vec<u32>, ahash::RandomState> = HashMap::default();
        for at in graph.topological_order().iter().rev() {
            let alike = spans.entry(before_ratio(graph.span(*at))).or_default();
            alike.push(*at);
        }
        recalled.extend(stored.filter_map(|(_, severity, message)| {
            let (start, _) = message.rsplit_once(AFTER_RATIO)?;
            let (start, ratio) = start.split_at(start.rfind(' ')? + 1);
            let at = spans.get_mut(start)?.pop()?;
            Some(recall(graph, at, severity, message, ratio.parse().ok()?))
        }));
    }
    let is_slow = |fault: &Fault| fault.kind == FaultKind::UnusualLatency;
    for old in &mut recalled {
        // A fault that is found again has the exact percentile, whereas a message has it rounded.
        let is_same = |new: &&Fault| new.span == old.span && new.message == old.message;
        if let Some(new) = faults.iter().find(is_same) {
            old.evidence = new.evidence;
        }
    }
    let is_recalled = |new: &Fault| recalled.iter().any(|old| old.span == new.span);
    faults.retain(|new| !is_slow(new) || !is_complete && !is_recalled(new));
    faults.extend(recalled);
    faults.sort_by_key(|fault| order(graph, fault.severity, &fault.evidence, fault.span));
    faults.truncate(FAULTS_MAX);
}

fn recall(graph: &Graph<'_, '_>, at: u32, severity: Severity, message: &str, ratio: f64) -> Fault {
    let span = graph.span(at);
    let duration_ns = times::duration(span);
    Fault {
        kind: FaultKind::UnusualLatency,
        severity,
        span: at,
        span_id: span.span_id,
        service: quoted(span.service).into_owned(),
        operation: quoted(span.name).into_owned(),
        message: message.to_owned(),
        evidence: Evidence::UnusualLatency {
            duration_ns,
            p99_ns: (duration_ns as f64 / ratio) as u64,
        },
    }
}
