//! How a span spent its time: by itself, or waiting for its children.

use quorate_trace::wire::SpanKind;

use crate::causality::is_detached;
use crate::critical_path::is_awaited;
use crate::{Graph, Timeline, times};

/// A span without children wraps the calls beside it if they take this share of its time.
const WRAPPING_SHARE: f64 = 0.8;
/// Following siblings among which the calls of a wrapper are looked for. The limit keeps the analysis linear.
const WRAPPED_MAX: usize = 8;

/// The division of a span's time, in nanoseconds.
pub(crate) struct Spent {
    pub(crate) duration: u64,
    pub(crate) by_itself: u64,
    /// The children that the span waited for, by their start, each with its time within the span. Wrappers are left out.
    pub(crate) awaited: Vec<(u32, u64)>,
    /// The entry of `awaited` with the most time.
    pub(crate) longest: Option<(u32, u64)>,
}

impl Spent {
    pub(crate) fn of(graph: &Graph<'_, '_>, timeline: &Timeline, at: u32) -> Spent {
        let (start, end) = timeline.adjusted[at as usize];
        let (parent, children) = (graph.span(at), graph.children(at));
        let mut intervals: Vec<(u64, u64, usize)> = (children.iter().enumerate())
            .filter_map(|(place, child)| {
                let (from, to) = timeline.adjusted[*child as usize];
                let is_awaited = is_awaited(parent, end, graph.span(*child), to);
                let (from, to) = (from.max(start), to.min(end));
                (is_awaited && from < to).then_some((from, to, place))
            })
            .collect();
        intervals.sort_unstable();
        let duration = end.saturating_sub(start);
        let (mut by_itself, mut covered) = (duration, start);
        for (from, to, _) in &intervals {
            by_itself -= to.saturating_sub(covered.max(*from));
            covered = covered.max(*to);
        }
        let awaited: Vec<(u32, u64)> = (intervals.iter())
            .filter(|(_, _, place)| wrapped_call(graph, &children[*place..]).is_none())
            .map(|(from, to, place)| (children[*place], to - from))
            .collect();
        Spent {
            duration,
            by_itself,
            longest: awaited.iter().rev().copied().max_by_key(|(_, time)| *time),
            awaited,
        }
    }
}

/// If the first of these siblings only waited for calls among the others, the longest of those calls. Reactive frameworks,
/// and code that starts a span without making it current, record a call beside the span that made it instead of below it.
pub(crate) fn wrapped_call(graph: &Graph<'_, '_>, siblings: &[u32]) -> Option<u32> {
    let (first, later) = siblings.split_first()?;
    let span = graph.span(*first);
    let is_internal = matches!(span.kind, SpanKind::Internal | SpanKind::Unspecified);
    if !is_internal || !graph.children(*first).is_empty() {
        return None;
    }
    let calls = || {
        later.iter().take(WRAPPED_MAX).copied().filter(|at| {
            let call = graph.span(*at);
            let is_inside = call.end <= span.end.saturating_add(times::slack(span, call));
            call.kind == SpanKind::Client && call.service == span.service && is_inside
        })
    };
    let (mut waited, mut covered) = (0, span.start);
    for call in calls().map(|at| graph.span(at)) {
        let to = call.end.min(span.end);
        waited += to.saturating_sub(covered.max(call.start));
        covered = covered.max(to);
    }
    let is_wrapper = waited > 0 && waited as f64 >= WRAPPING_SHARE * times::duration(span) as f64;
    calls()
        .filter(|_| is_wrapper)
        .max_by_key(|at| times::duration(graph.span(*at)))
}

/// The span that served a synchronous call. Without kinds, a call is recognised by the change of service.
pub(crate) fn callee(graph: &Graph<'_, '_>, at: u32) -> Option<u32> {
    let call = graph.span(at);
    if !matches!(call.kind, SpanKind::Client | SpanKind::Unspecified) {
        return None;
    }
    // Some HTTP clients record name resolution and connecting as children too.
    let mut served = graph.children(at).iter().copied().filter(|child| {
        let child = graph.span(*child);
        (child.kind == SpanKind::Server || child.service != call.service) && !is_detached(child)
    });
    match (served.next(), served.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}
