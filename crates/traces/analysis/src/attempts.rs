//! Equal attempts: spans that a caller's retries have repeated, with the same result.
//!
//! Two spans are equal attempts if the same operations lead to them from a common ancestor, and they have the same target and
//! the same error. This also covers retries at several levels, and calls in parallel that fail alike.

use hashbrown::HashMap;
use quorate_trace::wire::SpanKind;

use crate::Graph;
use crate::conventions::{self, request};
use crate::failures::Failures;

/// For each of `spans`, the position in `spans` of the first attempt that equals it.
pub(crate) fn first_equal(graph: &Graph<'_, '_>, failures: &Failures, spans: &[u32]) -> Vec<usize> {
    if spans.len() < 2 {
        return vec![0; spans.len()];
    }
    let paths = paths(graph);
    let mut firsts = HashMap::<_, _, ahash::RandomState>::default();
    let first = |(position, at): (usize, &u32)| {
        let span = graph.span(*at);
        // The text of a failure is shortened, and omits the exception if the status has a message.
        let failure = failures.has_failed(*at).then(|| {
            (
                conventions::failure(span),
                span.status_message(),
                conventions::exception(span),
            )
        });
        // The address in a server's span is its own, and retries often reach different instances.
        let callee = (span.kind == SpanKind::Client).then(|| conventions::callee(span));
        let key = (paths[*at as usize], failure, callee, request(span));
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
