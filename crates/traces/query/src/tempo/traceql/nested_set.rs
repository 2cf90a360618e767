//! The nested set model of a trace, by which TraceQL locates a span in the tree: from the root on, spans are numbered
//! on the way down and on the way up.

use std::collections::HashMap;

use quorate_trace::SpanId;
use quorate_trace::wire::Span;

use super::OfTrace;

/// The parent's number of a root.
const NO_PARENT: i64 = -1;
/// The parent's number of a span that no root leads to.
const UNKNOWN_PARENT: i64 = 0;

/// The numbers that spans have on the way down, from 1.
#[derive(Clone, Debug, Default)]
pub(crate) struct NestedSet(HashMap<SpanId, i64>);

impl NestedSet {
    /// Of all spans of a trace.
    pub(crate) fn new<'a>(spans: impl Iterator<Item = Span<'a>>) -> Self {
        let mut children: HashMap<SpanId, Vec<SpanId>> = HashMap::new();
        let mut roots = Vec::new();
        for span in spans {
            match span.parent {
                Some(parent) => children.entry(parent).or_default().push(span.span_id),
                None => roots.push(span.span_id),
            }
        }
        // A stack of the spans to visit; None leaves the present span.
        let mut next: Vec<_> = roots.into_iter().rev().map(Some).collect();
        let (mut numbers, mut last) = (HashMap::new(), 0);
        while let Some(step) = next.pop() {
            // Spans that share an identifier are numbered once.
            if step.is_some_and(|id| numbers.contains_key(&id)) {
                continue;
            }
            last += 1;
            if let Some(id) = step {
                numbers.insert(id, last);
                next.push(None);
                let below = children.remove(&id).unwrap_or_default();
                next.extend(below.into_iter().rev().map(Some));
            }
        }
        NestedSet(numbers)
    }
}

impl OfTrace<'_> {
    /// The number of the span's parent.
    pub(super) fn nested_set_parent(&self, span: &Span<'_>) -> i64 {
        match span.parent {
            None => NO_PARENT,
            Some(parent) => *self.nested_set.0.get(&parent).unwrap_or(&UNKNOWN_PARENT),
        }
    }
}
