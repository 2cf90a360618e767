//! The calls among the spans of one trace.

use ahash::AHashSet;
use quorate_analysis::conventions::{Callee, Key, Known};
use quorate_analysis::{Parent, SpanIndex, is_same_namespace, times};
use quorate_trace::wire::{Span, SpanKind, StatusCode};
use quorate_trace::{SpanId, TraceId};

use super::node::Node;

/// One call from a service to another, to something that makes no spans, or from a queue to a consumer.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Call<'a> {
    /// The caller's span and the callee's; one span twice if only one side has a span.
    pub(super) spans: (SpanId, SpanId),
    /// The span that a consumer links to.
    pub(super) link: Option<(TraceId, SpanId)>,
    pub(super) caller: Caller<'a>,
    pub(super) callee: Node<'a>,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Caller<'a> {
    Known(Node<'a>),
    /// The service of a span in another trace.
    Linked(TraceId, SpanId),
}

/// The figures that a call adds to its edge.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Outcome {
    /// The adjusted count: the number of calls that this one represents.
    pub(super) weight: f64,
    pub(super) is_error: bool,
    /// Nanoseconds as the caller sees them, if the spans say.
    pub(super) duration: Option<u64>,
    /// Nanoseconds as the callee sees them, if it has a span, or else the caller.
    pub(super) served: Option<u64>,
}

impl Outcome {
    /// The outcome that cancels this one.
    pub(super) fn negated(self) -> Self {
        let weight = -self.weight;
        Outcome { weight, ..self }
    }

    /// The outcome of a call of which only one side has a span.
    fn of(span: &Span<'_>) -> Self {
        Outcome {
            weight: span.adjusted_count(),
            is_error: span.status == StatusCode::Error,
            duration: times::measured(span),
            served: times::measured(span),
        }
    }
}

/// All calls of a trace.
pub(super) fn calls<'a>(spans: &[Span<'a>], index: &SpanIndex) -> Vec<Call<'a>> {
    let counted = || (0..).zip(spans).filter(|(at, _)| index.contains(*at));
    // A span has passed its call on if a callee or a nested client is below it. Most traces need no allocation for these flags.
    let (mut few, mut many) = ([false; 64], Vec::new());
    let is_passed_on = few.get_mut(..spans.len()).unwrap_or_else(|| {
        many.resize(spans.len(), false);
        &mut many
    });
    let mut receivers = Vec::new();
    let mut calls = Vec::new();
    for (at, span) in counted() {
        if let Parent::At(parent) = index.parent(spans, at) {
            let caller = &spans[parent as usize];
            let is_call = !is_same_service(caller, span);
            if is_call || !is_internal(span) {
                mark_through_internal(spans, index, parent, is_passed_on);
            }
            if is_call {
                calls.push(call(caller, span));
                continue;
            }
        }
        if span.kind == SpanKind::Consumer {
            receivers.push(span);
        }
    }
    let clients = counted().filter(|(_, span)| is_client(span));
    for (at, span) in clients.filter(|(at, _)| !is_passed_on[*at as usize]) {
        let known = Known::of(span);
        match known.text(Key::MessagingOperation).unwrap_or_default() {
            // Current conventions give the kind "client" to these operations of a consumer.
            "receive" if index.parent(spans, at) != Parent::Missing => receivers.push(span),
            "receive" | "settle" => {}
            _ => calls.extend(Callee::of(&known).map(|callee| Call {
                spans: (span.span_id, span.span_id),
                link: None,
                caller: Caller::Known(Node::service(span)),
                callee: Node::callee(callee, span),
                outcome: Outcome::of(span),
            })),
        }
    }
    if !receivers.is_empty() {
        add_deliveries(spans, index, &receivers, &mut calls);
    }
    calls
}

/// Marks a span and its ancestors, up to the first one that is not internal.
fn mark_through_internal(spans: &[Span<'_>], index: &SpanIndex, mut at: u32, marks: &mut [bool]) {
    // Stopping at a marked span also ends a cycle of parents.
    while !std::mem::replace(&mut marks[at as usize], true)
        && is_internal(&spans[at as usize])
        && let Parent::At(parent) = index.parent(spans, at)
    {
        at = parent;
    }
}

/// Adds a call for each message that a consumer received without becoming the child of its producer.
fn add_deliveries<'a>(
    spans: &[Span<'a>],
    index: &SpanIndex,
    receivers: &[&Span<'a>],
    calls: &mut Vec<Call<'a>>,
) {
    // One message can appear as the parent of a span, and in the links of both a `receive` and a `process` span.
    let parents = calls.iter().map(|call| (call.spans.0, call.callee.clone()));
    let mut delivered: AHashSet<(SpanId, Node<'a>)> = parents.collect();
    let linking = receivers
        .iter()
        .filter(|span| span.links().next().is_some());
    let above_links: AHashSet<SpanId> = linking.filter_map(|span| span.parent).collect();
    for span in receivers {
        let callee = Node::service(span);
        let queue = Callee::queue(&Known::of(span)).map(|queue| Node::callee(queue, span));
        let outcome = Outcome::of(span);
        let delivery = |link, caller| Call {
            spans: (span.span_id, span.span_id),
            link,
            caller,
            callee: callee.clone(),
            outcome,
        };
        for link in span.links() {
            let is_here = link.trace_id == span.trace_id;
            let is_parent = is_here && Some(link.span_id) == span.parent;
            if is_parent || !delivered.insert((link.span_id, callee.clone())) {
                continue;
            }
            let here = index.find(link.span_id).filter(|_| is_here);
            let caller = match (&queue, here) {
                (Some(queue), _) => Caller::Known(queue.clone()),
                (None, Some(at)) if is_same_service(&spans[at as usize], span) => continue,
                (None, Some(at)) => Caller::Known(Node::service(&spans[at as usize])),
                (None, None) => Caller::Linked(link.trace_id, link.span_id),
            };
            calls.push(delivery(Some((link.trace_id, link.span_id)), caller));
        }
        // The producer did not propagate its context, so the consumer begins a trace of its own.
        let is_alone = span.kind == SpanKind::Consumer
            && span.parent.is_none()
            && span.links().next().is_none()
            && !above_links.contains(&span.span_id);
        let queue = queue.filter(|_| is_alone);
        calls.extend(queue.map(|queue| delivery(None, Caller::Known(queue))));
    }
}

fn is_same_service(one: &Span<'_>, other: &Span<'_>) -> bool {
    one.service == other.service
        && is_same_namespace(one.service_namespace(), other.service_namespace())
}

fn is_internal(span: &Span<'_>) -> bool {
    matches!(span.kind, SpanKind::Internal | SpanKind::Unspecified)
}

fn is_client(span: &Span<'_>) -> bool {
    matches!(span.kind, SpanKind::Client | SpanKind::Producer)
}

fn call<'a>(caller: &Span<'a>, callee: &Span<'a>) -> Call<'a> {
    // A client's span is the call itself, network included.
    let as_seen = times::measured(caller).filter(|_| caller.kind == SpanKind::Client);
    Call {
        spans: (caller.span_id, callee.span_id),
        link: None,
        caller: Caller::Known(Node::service(caller)),
        callee: Node::service(callee),
        outcome: Outcome {
            // The call is seen only if both spans were sampled, and sampling is consistent within a trace.
            weight: caller.adjusted_count().max(callee.adjusted_count()),
            is_error: callee.status == StatusCode::Error
                || is_client(caller) && caller.status == StatusCode::Error,
            duration: as_seen.or_else(|| times::measured(callee)),
            served: times::measured(callee),
        },
    }
}
