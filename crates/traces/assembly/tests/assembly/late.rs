//! A late span is judged over an outline of what is stored as it would be over all of it.

use proptest::prelude::*;
use quorate_assembly::judge::{Decision, decide, decide_late};
use quorate_assembly::{Base, Cause, OpenSpan, Outline};
use quorate_trace::{Completeness, SpanId, SpanKey, Verdict};

fn id(number: u64) -> SpanId {
    SpanId::new(number.to_be_bytes()).expect("not zero")
}

/// Identifier, content and parent; parent 0 is none.
type Numbers = (u64, u64, u64);

fn span((number, content, parent): Numbers) -> OpenSpan<()> {
    OpenSpan {
        span: SpanKey {
            id: id(number),
            content,
        },
        parent: (parent > 0).then(|| id(parent)),
        bytes: 1,
        payload: (),
    }
}

/// Spans that differ, as assembly and the store keep them.
fn spans(numbers: &[Numbers]) -> Vec<OpenSpan<()>> {
    let mut spans: Vec<OpenSpan<()>> = Vec::new();
    for new in numbers.iter().copied().map(span) {
        if !spans.iter().any(|known| known.span == new.span) {
            spans.push(new);
        }
    }
    spans
}

fn verdict(of: &[OpenSpan<()>]) -> Completeness {
    match decide(of, None, Cause::Deadline, false) {
        Decision::Seal { completeness, .. } => completeness,
        other => panic!("nothing is stored yet: {other:?}"),
    }
}

fn outline(stored: &[OpenSpan<()>], new: &[OpenSpan<()>]) -> Outline {
    let ids = new.iter().map(|span| span.span.id);
    let mut ids: Vec<SpanId> = ids
        .chain(new.iter().filter_map(|span| span.parent))
        .collect();
    ids.sort_unstable();
    ids.dedup();
    let is_stored = |key: &SpanKey| stored.iter().any(|span| span.span == *key);
    let mut known: Vec<SpanKey> = new.iter().map(|span| span.span).filter(is_stored).collect();
    known.sort_unstable();
    let among = |is: &dyn Fn(&OpenSpan<()>, SpanId) -> bool| {
        let found = ids.iter().copied();
        found
            .filter(|id| stored.iter().any(|span| is(span, *id)))
            .collect()
    };
    Outline {
        revision: 1,
        completeness: verdict(stored),
        stored: known,
        there: among(&|span, id| span.span.id == id),
        named: among(&|span, id| span.parent == Some(id)),
    }
}

fn some(most: usize) -> impl Strategy<Value = Vec<Numbers>> {
    prop::collection::vec((1..20_u64, 0..2_u64, 0..25_u64), 1..most)
}

proptest! {
    #[test]
    fn an_outline_leads_to_the_same_verdict(
        stored in some(30),
        new in some(10),
        quiet in any::<bool>(),
        cause in prop::sample::select(vec![Cause::Quiet, Cause::Deadline, Cause::Evicted]),
    ) {
        let (stored, new) = (spans(&stored), spans(&new));
        let base = Base {
            revision: 1,
            spans: stored.iter().map(|span| (span.span, span.parent)).collect(),
        };
        let late = decide_late(&new, &outline(&stored, &new), cause, quiet);
        prop_assert_eq!(late, decide(&new, Some(&base), cause, quiet));
    }
}

#[test]
fn a_parent_that_came_is_missed_no_longer() {
    let stored = spans(&[(1, 0, 0), (3, 0, 2)]);
    let new = spans(&[(2, 0, 1)]);
    let Decision::Seal { completeness, new } =
        decide_late(&new, &outline(&stored, &new), Cause::Quiet, true)
    else {
        panic!("it is whole");
    };
    assert_eq!(completeness.verdict, Verdict::Complete);
    assert_eq!((completeness.spans, completeness.missing_count), (3, 0));
    assert_eq!(new, None);
}
