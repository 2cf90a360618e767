//! The difference that late spans make to the calls of a trace.
//!
//! A call is counted as its spans describe it at the time. A client span without a callee is a call to the address that it
//! names, until the span of the callee arrives. The calls before and after an amendment are therefore compared.

use ahash::AHashMap;
use quorate_analysis::SpanIndex;
use quorate_trace::SpanId;
use quorate_trace::wire::Span;

use super::calls::{Call, calls};

/// A call as it was counted, and as it is now. A new call lacks the first, and one that never happened lacks the second.
pub(super) type Change<'a> = (Option<Call<'a>>, Option<Call<'a>>);

type Key = [Option<SpanId>; 3];

/// The ways to recognise a call, from the most precise: by all its spans, by the caller's, and by the callee's.
const KEYS: [fn(&Call<'_>) -> Key; 3] = [
    |call| [Some(call.spans.0), Some(call.spans.1), linked(call)],
    |call| [linked(call).or(Some(call.spans.0)), None, None],
    |call| [None, Some(call.spans.1), None],
];

fn linked(call: &Call<'_>) -> Option<SpanId> {
    call.link.map(|(_, span)| span)
}

/// The calls that `new` spans change, remove or add, in this order.
pub(super) fn changes<'a>(new: &[Span<'a>], earlier: &[Span<'a>]) -> Vec<Change<'a>> {
    // Tail sampling raises the adjusted counts of stored spans, but these were counted before that.
    let weight_max = new.iter().map(Span::adjusted_count).fold(1.0, f64::max);
    let calls_of = |spans: &[Span<'a>]| {
        let mut all = calls(spans, &SpanIndex::new(spans));
        for Call { outcome, .. } in &mut all {
            outcome.weight = outcome.weight.min(weight_max);
        }
        all
    };
    let (mut before, mut after) = (calls_of(earlier), calls_of(&[new, earlier].concat()));
    let mut changes = Vec::new();
    for key in KEYS {
        let mut unmatched: AHashMap<Key, Vec<Call<'a>>> = AHashMap::new();
        for call in before {
            unmatched.entry(key(&call)).or_default().push(call);
        }
        // Repeated attempts may have one id. Those of the earlier spans come last in both lists.
        for call in std::mem::take(&mut after).into_iter().rev() {
            match unmatched.get_mut(&key(&call)).and_then(Vec::pop) {
                Some(counted) if counted == call => {}
                Some(counted) => changes.push((Some(counted), Some(call))),
                None => after.push(call),
            }
        }
        before = unmatched.into_values().flatten().collect();
    }
    changes.extend(before.into_iter().map(|call| (Some(call), None)));
    changes.extend(after.into_iter().map(|call| (None, Some(call))));
    changes
}
