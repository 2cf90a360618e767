//! Retry storms: one request that was made many times, as sibling spans or by a span's own count.

use std::cell::LazyCell;

use hashbrown::HashSet;
use quorate_trace::wire::{Span, SpanKind};

use crate::conventions::{Key, Known};
use crate::failures::Failures;
use crate::faults::Evidence;
use crate::patterns::RetryStorm;
use crate::{Graph, conventions, requests, times};

fn calls_min(rule: &RetryStorm) -> u32 {
    rule.calls.max(2)
}

/// Whether a trace with this many errors can have a storm of sibling spans, of which half must fail.
pub(crate) fn is_possible(rule: &RetryStorm, errors: usize) -> bool {
    rule.enabled && errors >= calls_min(rule).div_ceil(2) as usize
}

/// The number of calls that a span counts itself, if they are a storm.
pub(crate) fn counted_calls(rule: &RetryStorm, span: &Span<'_>) -> Option<u32> {
    let calls = conventions::retries(span)?.saturating_add(1);
    (rule.enabled && calls >= calls_min(rule)).then_some(calls)
}

/// The storms of a trace, each with its span: the parent of the calls, or the span that has counted them.
pub(crate) fn find(
    graph: &Graph<'_, '_>,
    failures: &Failures,
    rule: &RetryStorm,
) -> Vec<(u32, Evidence)> {
    let count = |at: u32| counted_calls(rule, graph.span(at));
    let is_call = |at: u32| graph.span(at).kind == SpanKind::Client;
    let mut storms = Vec::new();
    let mut callers = HashSet::<_, ahash::RandomState>::default();
    // Children come first, so that a span does not count a storm again that its children show.
    let parents = graph.topological_order().iter().rev();
    let families = parents.map(|parent| (Some(*parent), graph.children(*parent)));
    for (parent, children) in families.chain([(None, graph.tops())]) {
        let has_many = children.iter().filter(|at| is_call(**at)).count()
            >= calls_min(rule) as usize
            && children.iter().any(|at| failures.carries_error(*at));
        let is_suspect = |at: &u32| has_many && is_call(*at) || count(*at).is_some();
        let suspects = Vec::from_iter(children.iter().copied().filter(is_suspect));
        if suspects.is_empty() {
            continue;
        }
        // HTTP clients count a redirect like a retry, but its span shows that nothing failed.
        let redirects = LazyCell::new(|| {
            let status = |span: &Span<'_>| Known::of(span).number(Key::HttpStatus);
            let spans = children.iter().map(|at| graph.span(*at));
            let redirects =
                spans.filter(|span| matches!(status(span), Some(301..=303 | 307 | 308)));
            Vec::from_iter(redirects.map(times::begin))
        });
        let without_redirects = |at: u32| {
            let (calls, start) = (count(at)?, times::begin(graph.span(at)));
            let calls = calls.saturating_sub(redirects.partition_point(|it| *it < start) as u32);
            (calls >= calls_min(rule)).then_some((calls, at))
        };
        let mut grouped = Vec::from_iter(requests::group(graph, &suspects).into_iter().zip(0..));
        // Within a group, the calls stay in the order of their start.
        grouped.sort_unstable();
        for group in grouped.chunk_by(|one, other| one.0 == other.0) {
            let calls = Vec::from_iter(group.iter().map(|(_, at): &(_, usize)| suspects[*at]));
            if let Some(parent) = parent.filter(|_| is_call(calls[0]))
                && let Some(evidence) = largest_window(graph, failures, &calls, rule)
            {
                callers.insert(parent);
                storms.push((parent, evidence));
                continue;
            }
            let counts = calls.iter().copied().filter_map(without_redirects);
            // A job may copy its count to all its spans, so only the outermost one is reported.
            let is_new = |(calls, at): &(u32, u32)| {
                !callers.contains(at) && parent.and_then(count) != Some(*calls)
            };
            if let Some((calls, at)) = counts.max().filter(is_new) {
                let evidence = Evidence::RetryStorm {
                    first: at,
                    calls,
                    failed: calls - u32::from(!failures.has_failed(at)),
                    within_ns: times::duration(graph.span(at)),
                };
                storms.push((at, evidence));
            }
        }
    }
    storms
}

/// The largest window of `calls` in which at least half of them failed.
fn largest_window(
    graph: &Graph<'_, '_>,
    failures: &Failures,
    calls: &[u32],
    rule: &RetryStorm,
) -> Option<Evidence> {
    let start = |at: usize| times::begin(graph.span(calls[at]));
    let has_failed = |at: usize| failures.carries_error(calls[at]);
    let (mut from, mut failed) = (0, 0);
    let mut largest: Option<(usize, usize, usize)> = None;
    for to in 0..calls.len() {
        failed += usize::from(has_failed(to));
        while start(to).saturating_sub(start(from)) > rule.within.nanos {
            failed -= usize::from(has_failed(from));
            from += 1;
        }
        let count = to + 1 - from;
        let is_storm = count >= calls_min(rule) as usize && 2 * failed >= count;
        if is_storm && largest.is_none_or(|(most, ..)| count > most) {
            largest = Some((count, failed, from));
        }
    }
    let (count, failed, from) = largest?;
    Some(Evidence::RetryStorm {
        first: calls[(from..from + count).find(|at| has_failed(*at))?],
        calls: count as u32,
        failed: failed as u32,
        within_ns: start(from + count - 1).saturating_sub(start(from)),
    })
}
