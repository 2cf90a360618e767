//! Whether a span failed because it was cancelled or ran out of time, and not for a reason of its own.
//!
//! A code of HTTP or RPC outranks the words of a message, because a message may also say that an order is cancelled.
//! Without such a code, the words count only if the times allow that reading.
//!
//! For example, a sibling's failure can cancel only a call that was running at that time, or that failed at once.

use std::cell::LazyCell;

use quorate_trace::wire::Span;

use crate::conventions::{self, Key, Known, RpcStatus};
use crate::{Graph, times};

/// The code that nginx and others record when the client closed the connection.
pub(crate) const HTTP_CLIENT_CLOSED: i64 = 499;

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
        let has_code = known.number(Key::HttpStatus).is_some_and(|it| it >= 400);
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
            _ => {
                let reason = conventions::failure(span)?.to_ascii_lowercase();
                // A name such as `cancelled_at` is not the word, and 57014 is SQL's state "query canceled".
                let mut words = reason.split(' ').filter_map(|word| word.rsplit('_').next());
                match words.any(|word| word.contains("cancel") || word == "57014") {
                    true => claim(true, false),
                    false => claim(false, false).filter(|_| reason.contains("deadline")),
                }
            }
        }
    }
}

/// Whether the span says that its caller no longer needed its result.
pub(crate) fn claims_cancellation(span: &Span<'_>) -> bool {
    Claim::of(span).is_some_and(|claim| claim.is_cancellation)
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
    own.has_code && of_child.has_code || times::is_prompt(delay, times::duration(child))
}

/// Whether a call was cancelled because another of the `failed` siblings had failed.
pub(crate) fn was_cancelled(graph: &Graph<'_, '_>, at: u32, failed: &[u32]) -> bool {
    let cancellation = |at| Claim::of(graph.span(at)).filter(|claim| claim.is_cancellation);
    let (call, claim) = (graph.span(at), LazyCell::new(|| cancellation(at)));
    let (begin, end) = (times::begin(call), times::end(call));
    // The span of the sibling may end just after its error has been delivered.
    let latest = end.saturating_add(times::slack(call, call).max(IMMEDIATE_NS));
    let ends = failed
        .iter()
        .map(|other| (*other, times::end(graph.span(*other))));
    let mut earlier = ends.filter(|(other, failure)| *other != at && *failure <= latest);
    earlier.any(|(other, failure)| {
        let Some(Claim { has_code, .. }) = *claim else {
            return false;
        };
        let fits = match failure.saturating_sub(begin) {
            0 => times::duration(call) < IMMEDIATE_NS && graph.children(at).is_empty(),
            running => has_code || times::is_prompt(end.saturating_sub(failure), running),
        };
        // Beside a code of cancellation, a sibling that has only the word may be the real failure.
        fits && cancellation(other).is_none_or(|other| has_code && !other.has_code)
    })
}
