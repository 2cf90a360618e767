//! Equal attempts: spans that a caller's retries have repeated, with the same result.
//!
//! Two spans are equal attempts if the same operations lead to them from a common ancestor, they [ask for the
//! same](crate::requests), and they get the same error from the same callee. This also covers retries at several levels,
//! and calls in parallel that fail alike.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use quorate_trace::wire::SpanKind;

use crate::conventions::{self, Key, Known};
use crate::failures::Failures;
use crate::{Graph, requests};

/// For each of `spans`, the position in `spans` of the first attempt that equals it.
pub(crate) fn first_equal(graph: &Graph<'_, '_>, failures: &Failures, spans: &[u32]) -> Vec<usize> {
    if spans.len() < 2 {
        return vec![0; spans.len()];
    }
    let paths = paths(graph);
    // Comparing the paths first saves most traces the decoding of attributes.
    if BTreeSet::from_iter(spans.iter().map(|at| paths[*at as usize])).len() == spans.len() {
        return Vec::from_iter(0..spans.len());
    }
    first_alike(graph, spans, &|at| {
        (paths[at as usize], failures.has_failed(at))
    })
}

/// For each span that has failed, the position of the first span that would be an equal attempt if the two were
/// siblings. The web page folds its rows by this number.
pub fn attempt_groups(graph: &Graph<'_, '_>) -> Vec<Option<u32>> {
    let all = 0..graph.spans().len() as u32;
    let failures = Failures::new(graph);
    let failed = Vec::from_iter(all.filter(|at| failures.has_failed(*at)));
    let mut groups = vec![None; graph.spans().len()];
    let firsts = first_alike(graph, &failed, &|_| (0, true));
    for (at, first) in failed.iter().zip(firsts) {
        groups[*at as usize] = Some(failed[first]);
    }
    groups
}

/// `context` returns a number that equal attempts share, and whether the span has failed.
fn first_alike(
    graph: &Graph<'_, '_>,
    spans: &[u32],
    context: &dyn Fn(u32) -> (u32, bool),
) -> Vec<usize> {
    let requests = requests::group(graph, spans);
    let mut firsts = HashMap::<_, _, ahash::RandomState>::default();
    let first = |(position, at): (usize, &u32)| {
        let (span, (path, has_failed)) = (graph.span(*at), context(*at));
        // The text of a failure is shortened, and has only one of these reasons.
        let failure = has_failed.then(|| {
            let known = Known::of(span);
            let reasons = [Key::ErrorType, Key::ErrorMessage].into_iter();
            let reasons = reasons.chain(conventions::CODES);
            (
                span.status_message(),
                conventions::exception(span),
                Vec::from_iter(reasons.map(|key| known.text_or_number(key))),
            )
        });
        // A report names the address that has failed. The one in a server's span is its own.
        let callee = (span.kind == SpanKind::Client).then(|| conventions::callee(span));
        let key = (path, requests[position], failure, callee);
        *firsts.entry(key).or_insert(position)
    };
    spans.iter().enumerate().map(first).collect()
}

/// Per span: a number that it shares with the spans to which the same operations lead from the same top.
fn paths(graph: &Graph<'_, '_>) -> Vec<u32> {
    let mut paths = vec![0; graph.spans().len()];
    let mut firsts = HashMap::<_, _, ahash::RandomState>::default();
    for at in graph.topological_order().iter().copied() {
        let span = graph.span(at);
        paths[at as usize] = match graph.parent(at) {
            // A span with a link may have a cause of its own in another trace.
            Some(parent) if span.links().next().is_none() => {
                let operation = (span.service_namespace(), span.service, span.name, span.kind);
                let step = (paths[parent as usize], operation);
                *firsts.entry(step).or_insert(at)
            }
            _ => at,
        };
    }
    paths
}
