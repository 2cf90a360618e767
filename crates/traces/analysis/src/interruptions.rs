//! Whether a span failed because it was cancelled or ran out of time, and not for a reason of its own.
//!
//! This is the only code that interprets the words of an error's message. A result code outranks them, because a message
//! may also say that an order is cancelled. Without a code, the words count only if the times allow that reading.
//!
//! For example, a sibling's failure can cancel only a call that was running at that time, or that failed at once.

use quorate_trace::wire::Span;

use crate::conventions::{self, Key, Known, RpcStatus};
use crate::{Graph, times};

/// The code that nginx and others record when the client closed the connection.
pub(crate) const HTTP_CLIENT_CLOSED: i64 = 499;

/// The time that a cancellation or a deadline may take to end even a short span.
const REACTION_NS: u64 = 10_000_000;
/// A call that is made after its cancellation fails within this time, because it sends nothing.
const IMMEDIATE_NS: u64 = 1_000_000;

/// A span's claim that it was interrupted.
#[derive(Clone, Copy)]
struct Claim {
    /// If not, a deadline has passed.
    is_cancellation: bool,
    /// If not, only the message says so.
    has_code: bool,
}

impl Claim {
    fn of(span: &Span<'_>) -> Option<Claim> {
        let known = Known::of(span);
        let claim = |is_cancellation, has_code| {
            Some(Claim {
                is_cancellation,
                has_code,
            })
        };
        // The stable conventions allow a code as the type of an error.
        let has_code = known.number(Key::HttpStatus).is_some_and(|it| it >= 400)
            || known.text_or_number(Key::DatabaseStatus).is_some();
        let kind = known.text_or_number(Key::ErrorType).filter(|_| !has_code);
        let kind = kind.unwrap_or_default();
        let rpc = (known.rpc_status()).or(conventions::grpc_code(&kind).map(RpcStatus::Grpc));
        let http = kind.parse().ok().filter(|code| (400..600).contains(code));
        match (rpc, known.number(Key::HttpStatus).or(http)) {
            (Some(RpcStatus::CANCELLED), _) | (_, Some(HTTP_CLIENT_CLOSED)) => claim(true, true),
            (Some(RpcStatus::DEADLINE_EXCEEDED), _) => claim(false, true),
            (Some(status), _) if status != RpcStatus::OK => None,
            // 408 and 504 report a timeout, but not whose. A code of success was recorded before the failure.
            (_, Some(code)) if code >= 400 && !matches!(code, 408 | 504) => None,
            _ if known.text_or_number(Key::DatabaseStatus).is_some() => None,
            _ => {
                let reason = conventions::failure(span)?.to_ascii_lowercase();
                let words = ["canceled", "cancelled", "cancellation"];
                match words.iter().any(|word| reason.contains(word)) {
                    true => claim(true, false),
                    false => claim(false, false).filter(|_| reason.contains("deadline")),
                }
            }
        }
    }
}

/// Whether a code says that the span's caller no longer needed its result.
pub(crate) fn has_cancellation_code(span: &Span<'_>) -> bool {
    Claim::of(span).is_some_and(|claim| claim.is_cancellation && claim.has_code)
}

/// Whether the span says that it was cancelled or ran out of time. The caller must check that its times agree.
pub(crate) fn claims_interruption(span: &Span<'_>) -> bool {
    Claim::of(span).is_some()
}

/// Whether one cancellation or deadline has ended both a span and its child.
pub(crate) fn were_interrupted_together(span: &Span<'_>, child: &Span<'_>) -> bool {
    let (Some(own), Some(of_child)) = (Claim::of(span), Claim::of(child)) else {
        return false;
    };
    let delay = times::end(span).saturating_sub(times::end(child));
    own.has_code && of_child.has_code || is_prompt(delay, times::duration(child))
}

/// Those of a span's `failed` children that were cancelled because another one had failed.
pub(crate) fn cancelled_by_siblings(graph: &Graph<'_, '_>, failed: &[u32]) -> Vec<u32> {
    let (mut claims, mut failures) = (Vec::new(), Vec::new());
    for at in failed.iter().copied() {
        match Claim::of(graph.span(at)).filter(|claim| claim.is_cancellation) {
            Some(claim) => claims.push((at, claim)),
            None => failures.push(times::end(graph.span(at))),
        }
    }
    // Beside a code of cancellation, a sibling that has only the word may be the real failure.
    let worded = claims.iter().filter(|(_, claim)| !claim.has_code);
    let mut possible_failures = Vec::from_iter(worded.map(|(at, _)| times::end(graph.span(*at))));
    possible_failures.extend(&failures);
    possible_failures.sort_unstable();
    failures.sort_unstable();
    let is_cancelled = |(at, claim): &(u32, Claim)| {
        let failures = match claim.has_code {
            true => &possible_failures,
            false => &failures,
        };
        let call = graph.span(*at);
        let (begin, end) = (times::begin(call), times::end(call));
        // The span of the sibling may end just after its error has been delivered.
        let latest = end.saturating_add(times::slack(call, call).max(IMMEDIATE_NS));
        let earlier = &failures[..failures.partition_point(|failure| *failure <= latest)];
        earlier
            .last()
            .is_some_and(|failure| match failure.checked_sub(begin) {
                Some(running) if running > 0 => {
                    claim.has_code || is_prompt(end.saturating_sub(*failure), running)
                }
                _ => times::duration(call) < IMMEDIATE_NS && graph.children(*at).is_empty(),
            })
    };
    let cancelled = claims.into_iter().filter(is_cancelled);
    cancelled.map(|(at, _)| at).collect()
}

/// Whether `delay_ns` is a plausible time to stop work that has been running for `running_ns`.
fn is_prompt(delay_ns: u64, running_ns: u64) -> bool {
    delay_ns <= running_ns.max(REACTION_NS)
}
