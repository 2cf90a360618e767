//! The evidence for and against a failed child being the source of its parent's failure.
//!
//! Order alone proves nothing: the call after a failure may be a retry, a fallback or a rollback. The evidence *for* a child
//! is that the parent repeats its message. The evidence *against* it is what [`Support`] lists. Every explanation that the
//! evidence does not eliminate remains a candidate, including that the parent failed by itself.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::iter::successors;

use quorate_trace::wire::{Event, Span, SpanKind};

use crate::conventions::{self, Key, Known, RpcStatus};
use crate::failures::Failures;
use crate::interruptions::{claims_cancellation, claims_interruption, was_cancelled};
use crate::{Graph, requests, times};

/// Limits the children that are weighed, and the levels through which a message is followed, to keep the analysis linear.
pub(crate) const CANDIDATES_MAX: usize = 8;
/// The lengths of messages that are compared, in bytes. Shorter ones match by chance, and of longer ones the start suffices.
const MESSAGE_MIN: usize = 7;
const MESSAGE_MAX: usize = 1024;
/// A shorter match, such as a status or one word, does not outweigh evidence against the child.
const DECISIVE_MIN: usize = 10;
/// A message that has only these words would fit any failure.
const GENERIC: [&str; 9] = [
    "500", "code", "error", "failed", "http", "internal", "request", "server", "status",
];

/// How well the events after a child's failure agree with its being the source, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    /// A sibling's failure cancelled it, a retry succeeded, or the parent continued after the answer "not found".
    Refuted,
    /// The parent repeated the request of this child, as a retry or as a rollback.
    Repeated,
    /// Other work began and succeeded, as a fallback or as a rollback. Or the parent cancelled it, got "not found", or had
    /// raised its exception before.
    Survived,
    /// The parent may not have reacted to it: it waited for other calls, or failed much later with another message.
    Open,
    Full,
}

/// The candidates for the source of the error of span `at`, best first: some of its `failed` children, and perhaps itself.
pub(crate) fn candidates(
    graph: &Graph<'_, '_>,
    failures: &Failures,
    at: u32,
    failed: &[u32],
) -> Vec<u32> {
    if graph.children(at).len() == 1 && messages(graph.span(at)).iter().all(|it| it.is_empty()) {
        return failed.to_vec();
    }
    // A span without a message, such as that of a proxy, passes the error on to one that may have it.
    let above = graph.and_above(at).take(CANDIDATES_MAX);
    let mut above = above.map(|at| (at, messages(graph.span(at))));
    let reported = above.find(|(_, messages)| messages.iter().copied().any(is_specific));
    let has_message = reported.is_some_and(|(reporter, _)| reporter == at);
    let mut ranked = Vec::from_iter(failed.iter().map(|child| {
        let quoted = reported.map_or(0, |(_, it)| quoted_length(graph, failures, it, *child));
        // A status in the message of a span further up is that of this span.
        let quoted = if has_message || quoted >= MESSAGE_MIN {
            quoted
        } else {
            0
        };
        // One failure may cancel more calls than are weighed.
        let is_surplus = failed.len() > CANDIDATES_MAX && claims_cancellation(graph.span(*child));
        (quoted, !is_surplus, graph.span(*child).end, *child)
    }));
    ranked.sort_unstable_by_key(|rank| Reverse(*rank));
    let has_quote = ranked.first().is_some_and(|(quoted, ..)| *quoted > 0);

    let groups = LazyCell::new(|| requests::group(graph, graph.children(at)));
    let weigh = |(quoted, _, _, child): (usize, bool, u64, u32)| {
        let place = LazyCell::new(|| graph.children(at).iter().position(|it| *it == child));
        let is_same_request = |other| place.is_some_and(|own| groups[own] == groups[other]);
        // A failure that a span does not record is assumed only if nothing speaks against it.
        let is_assumed = !(failures.has_failed(at) && failures.has_failed(child));
        let support = match by_siblings(graph, failures, (at, has_message), child, &is_same_request)
        {
            _ if was_cancelled(graph, child, failed) => Support::Refuted,
            support if quoted > 0 || support < Support::Open || is_assumed => support,
            support => support.min(by_parent(graph.span(at), has_message, graph.span(child))),
        };
        match (quoted, support) {
            (0, Support::Refuted) => None,
            (0, Support::Repeated | Support::Survived) if is_assumed => None,
            // The evidence contradicts itself.
            (_, Support::Refuted) => Some((0, Support::Survived, child)),
            (..DECISIVE_MIN, Support::Repeated | Support::Survived) => Some((0, support, child)),
            _ => Some((quoted, support, child)),
        }
    };
    let weighed = Vec::from_iter(ranked.into_iter().take(CANDIDATES_MAX).filter_map(weigh));
    let Some((longest, best, _)) = weighed.iter().copied().max() else {
        return Vec::new();
    };
    let least = best.min(Support::Survived);
    let remaining = weighed.iter().filter(|it| it.0 == longest && it.1 >= least);
    let mut candidates = Vec::from_iter(remaining.map(|(.., child)| *child));
    if longest == 0 && best < Support::Full && failures.has_failed(at) {
        let is_first = best == Support::Repeated
            || best == Support::Survived && !has_quote && has_raised(graph.span(at));
        candidates.insert(if is_first { 0 } else { candidates.len() }, at);
    }
    candidates
}

/// The evidence of the work that ended after `child` had failed.
fn by_siblings(
    graph: &Graph<'_, '_>,
    failures: &Failures,
    (parent, has_message): (u32, bool),
    child: u32,
    is_same_request: &dyn Fn(usize) -> bool,
) -> Support {
    let failed = graph.span(child);
    let (end, is_miss) = (times::end(failed), LazyCell::new(|| is_miss(failed)));
    let siblings = graph.children(parent).iter().copied().enumerate();
    let after = siblings.filter(|(_, at)| (times::end(graph.span(*at)), *at) > (end, child));
    let each = after.map(|(place, at)| {
        let (other, has_succeeded) = (graph.span(at), !failures.carries_error(at));
        let is_later = !times::starts_before(other, end);
        // Frameworks record steps such as sending the response after any failure.
        let is_call = other.kind == SpanKind::Client || !graph.children(at).is_empty();
        // Comparing the names first saves most traces the decoding of attributes.
        match is_later && other.name == failed.name && is_same_request(place) {
            true if has_succeeded && is_retry(other) => Support::Refuted,
            true => Support::Repeated,
            false if !has_succeeded => Support::Full,
            false if is_later && (is_call || has_message) && *is_miss => Support::Refuted,
            false if is_later && (is_call || has_message) => Support::Survived,
            false if is_call => Support::Open,
            false => Support::Full,
        }
    });
    each.min().unwrap_or(Support::Full)
}

/// The evidence of a parent that does not repeat the child's message.
fn by_parent(span: &Span<'_>, has_message: bool, child: &Span<'_>) -> Support {
    let is_timeout = |it: &&str| {
        ["timeout", "timed out"].map(|word| it.to_lowercase().contains(word)) != [false; 2]
    };
    let was_interrupted = || messages(span).iter().any(is_timeout) || claims_interruption(span);
    let delay = times::end(span).saturating_sub(times::end(child));
    // The times of different services are not corrected for clock skew here.
    let is_late = span.service == child.service && !times::is_prompt(delay, times::duration(child));
    // Such a child may only have reported the exception.
    let began_after = |raised: Event<'_>| (span.start..child.start).contains(&raised.time);
    let is_after_exception = || {
        span.service == child.service && conventions::last_exception(span).is_some_and(began_after)
    };
    if has_message && (is_miss(child) || is_after_exception())
        || claims_cancellation(child) && !was_interrupted()
    {
        Support::Survived
    } else if has_message && is_late {
        Support::Open
    } else {
        Support::Full
    }
}

/// Whether the span names the type of an exception. Other messages often just summarise, such as "checkout failed".
fn has_raised(span: &Span<'_>) -> bool {
    let kind = conventions::exception(span).and_then(|(kind, _)| kind);
    let kind = kind.or_else(|| Some(span.status_message().split_once(':')?.0));
    kind.is_some_and(|kind| kind.ends_with("Error") || kind.ends_with("Exception"))
}

fn is_miss(span: &Span<'_>) -> bool {
    let known = Known::of(span);
    known.number(Key::HttpStatus) == Some(404) || known.rpc_status() == Some(RpcStatus::NOT_FOUND)
}

/// Whether a repeated request cannot be a rollback.
fn is_retry(span: &Span<'_>) -> bool {
    let known = Known::of(span);
    known.number(Key::Retries) > Some(0)
        || matches!(known.text(Key::HttpMethod), Some("GET" | "HEAD"))
}

/// The span's status message and its exception. Either may be empty.
fn messages<'s>(span: &Span<'s>) -> [&'s str; 2] {
    let exception = conventions::exception(span).and_then(|(kind, message)| message.or(kind));
    let messages = [span.status_message(), exception.unwrap_or_default()];
    messages.map(|it| &it[..it.floor_char_boundary(MESSAGE_MAX)])
}

/// The length of the longest message of `child` or its sources that `reported` repeats, or else of its URL or HTTP status.
fn quoted_length(
    graph: &Graph<'_, '_>,
    failures: &Failures,
    reported: [&str; 2],
    child: u32,
) -> usize {
    let chain = successors(Some(child), |at| failures.source(*at)).take(CANDIDATES_MAX);
    let whole = chain.flat_map(|at| messages(graph.span(at)));
    let is_quoted = |part: &&str| {
        let is_contained = || reported.iter().any(|it| it.contains(part));
        part.len() >= MESSAGE_MIN && is_contained() && is_specific(part)
    };
    // Each level may put its own context before the reason.
    let reason = |it: &str| it.rsplit(": ").next().filter(is_quoted).map(str::len);
    let lengths = whole.filter_map(|it| is_quoted(&it).then_some(it.len()).or_else(|| reason(it)));
    let status = || {
        let known = Known::of(graph.span(child));
        let url = known.text(Key::Url).filter(is_quoted).map(str::len);
        let code = known.text_or_number(Key::HttpStatus);
        let mut words = reported.into_iter().flat_map(words);
        let code = code.filter(|code| words.any(|word| *code == word));
        url.or(code.map(|code| code.len()))
    };
    lengths.max().or_else(status).unwrap_or(0)
}

fn is_specific(message: &str) -> bool {
    words(message).any(|word| !GENERIC.iter().any(|it| it.eq_ignore_ascii_case(word)))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty())
}
