//! Spans that have one id: the same span exported twice, the two sides of a call, and mistakes.

use crate::kit::{EPOCH, MS, Trace, id, trace_id, views};
use quorate_analysis::{
    Analysis, Causality, Graph, History, Parent, Patterns, ProblemKind, Relation, Severity,
    SpanIndex, SpanRef, analyse, faults_of,
};
use quorate_trace::wire::{Batch, Span, SpanKind};

fn analysed(spans: &[Span<'_>]) -> Analysis {
    analyse(spans, &Patterns::default(), &History::default())
}

/// The spans in the order in which they were written, and in the reverse.
fn both_orders(batch: &Batch) -> [Vec<Span<'_>>; 2] {
    let spans = views(batch);
    let reversed = spans.iter().rev().copied().collect();
    [spans, reversed]
}

/// What stands below a span, as "service name" in order of the begin.
fn below(graph: &Graph<'_, '_>, service: &str, name: &str) -> Vec<String> {
    let order = graph.topological_order().iter();
    let mut found = order.filter(|at| {
        let span = graph.span(**at);
        span.service == service && span.name == name
    });
    let at = found.next().expect("the span is part of the forest");
    let children = graph.children(*at).iter().map(|child| graph.span(*child));
    children
        .map(|span| format!("{} {}", span.service, span.name))
        .collect()
}

/// A shop calls its stock, and both sides of the call have the id 2, as Zipkin's instrumentation has it: the
/// callee names the caller's parent as its own.
fn shared_call() -> Trace {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), SpanKind::Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), SpanKind::Client, "call", (10, 90));
    trace.span("stock", (2, 1), SpanKind::Server, "serve", (20, 80));
    trace.span("shop", (3, 2), SpanKind::Internal, "connect", (11, 15));
    trace.span("stock", (4, 2), SpanKind::Client, "SELECT", (30, 70));
    trace.span("audit", (5, 2), SpanKind::Server, "log", (71, 72));
    trace
}

#[test]
fn caller_and_callee_with_one_id_are_a_call() {
    let batch = shared_call().batch();
    for spans in both_orders(&batch) {
        let graph = Graph::new(&spans);
        assert_eq!(graph.topological_order().len(), 6);
        assert_eq!(graph.roots().len(), 1);
        assert_eq!(below(&graph, "shop", "GET /"), ["shop call"]);
        assert_eq!(
            below(&graph, "shop", "call"),
            ["shop connect", "stock serve"]
        );
        assert_eq!(
            below(&graph, "stock", "serve"),
            ["stock SELECT", "audit log"]
        );
        let analysis = analysed(&spans);
        assert!(analysis.problems.is_empty(), "{:?}", analysis.problems);
        assert!(analysis.edges.iter().all(|edge| edge.from != edge.to));
        assert_eq!(analysis.edges.len(), 4);
    }
}

#[test]
fn the_error_of_a_callee_that_shares_its_callers_id_is_the_fault() {
    let mut trace = Trace::new(1);
    trace.span("stock", (2, 0), SpanKind::Server, "serve", (20, 80));
    trace.fail(&[2], "out of stock");
    trace.span("shop", (2, 0), SpanKind::Client, "call", (10, 90));
    let batch = trace.batch();
    for spans in both_orders(&batch) {
        let analysis = analysed(&spans);
        assert_eq!(analysis.graph.root_count, 1);
        assert_eq!(analysis.faults.len(), 1);
        assert_eq!(analysis.faults[0].service, "stock");
        assert!(analysis.faults[0].message.contains("out of stock"));
        assert_eq!(analysis.root_causes[0].service, "stock");
        let quick = faults_of(&spans, &Patterns::default(), &History::default());
        assert_eq!(quick.faults, analysis.faults);
    }
}

#[test]
fn a_root_and_its_callee_may_share_an_id() {
    let mut trace = Trace::new(1);
    trace.span("shop", (2, 0), SpanKind::Client, "call", (10, 90));
    trace.span("stock", (2, 0), SpanKind::Server, "serve", (20, 80));
    let batch = trace.batch();
    let spans = views(&batch);
    let graph = Graph::new(&spans);
    assert_eq!((graph.roots(), graph.parent(1)), (&[0][..], Some(0)));
    assert_eq!(graph.find(id(2)), Some(0));
}

/// A proxy in front of a service joins the call, and so does the service. A second attempt has the same id.
#[test]
fn a_proxy_and_repeated_attempts_may_share_the_id_as_well() {
    let mut trace = Trace::new(1);
    trace.span("shop", (2, 0), SpanKind::Client, "call", (0, 100));
    trace.span("stock-proxy", (2, 0), SpanKind::Server, "first", (10, 40));
    trace.span("stock", (2, 0), SpanKind::Server, "serve", (15, 35));
    trace.span("stock-proxy", (2, 0), SpanKind::Server, "second", (50, 90));
    trace.span("stock", (3, 2), SpanKind::Internal, "look up", (20, 30));
    let batch = trace.batch();
    for spans in both_orders(&batch) {
        let graph = Graph::new(&spans);
        assert_eq!(
            below(&graph, "shop", "call"),
            ["stock-proxy first", "stock-proxy second"]
        );
        assert_eq!(below(&graph, "stock-proxy", "first"), ["stock serve"]);
        assert_eq!(below(&graph, "stock", "serve"), ["stock look up"]);
        assert!(analysed(&spans).problems.is_empty());
    }
}

#[test]
fn causes_lead_through_a_call_with_one_id() {
    let batch = shared_call().batch();
    let causality = Causality::of(&Graph::new(&views(&batch)));
    let span = |number| SpanRef {
        trace_id: trace_id(1),
        span_id: id(number),
    };
    let history: Vec<_> = causality.history(span(4)).collect();
    assert_eq!(history, [span(2), span(1)]);
    assert_eq!(causality.relation(span(1), span(4)), Some(Relation::Before));
}

#[test]
fn of_a_span_that_was_exported_at_its_start_and_at_its_end_the_finished_one_counts() {
    // Some exporters write no end into what has not ended, some the time of the export.
    for early_end in [0, EPOCH + 10 * MS, EPOCH + 11 * MS] {
        let mut trace = Trace::new(1);
        trace.span("shop", (1, 0), SpanKind::Server, "GET /", (0, 100));
        trace.span("shop", (2, 1), SpanKind::Internal, "charge", (10, 90));
        trace.get(2).end_time_unix_nano = early_end;
        let started = trace.batch();
        trace.get(2).end_time_unix_nano = EPOCH + 90 * MS;
        trace.fail(&[2], "card declined");
        let ended = trace.batch();
        let spans: Vec<_> = started.spans().chain(ended.spans()).collect();
        let reversed: Vec<_> = spans.iter().rev().copied().collect();
        for spans in [spans, reversed] {
            let analysis = analysed(&spans);
            assert_eq!(analysis.graph.spans, 2);
            assert_eq!(analysis.graph.duplicate_count, 2);
            assert!(analysis.faults[0].message.contains("card declined"));
            assert_eq!(analysis.root_causes[0].span_id, id(2));
            let said = analysis.problems.iter();
            let said: Vec<_> = said
                .map(|problem| (problem.kind, problem.severity))
                .collect();
            assert_eq!(said, [(ProblemKind::Duplicate, Severity::Info); 2]);
        }
    }
}

/// The same span from two programs, one of which leaves something out.
#[test]
fn a_span_that_arrives_in_two_versions_is_told() {
    let mut trace = Trace::new(1);
    trace.span("a", (1, 0), SpanKind::Server, "root", (0, 100));
    let full = trace.batch();
    trace.get(1).trace_state = "vendor=1".to_owned();
    let other = trace.batch();
    let spans: Vec<_> = full.spans().chain(other.spans()).collect();
    let analysis = analysed(&spans);
    assert_eq!(analysis.graph.duplicate_count, 1);
    let [problem] = &analysis.problems[..] else {
        panic!("{:?}", analysis.problems);
    };
    let found = (problem.kind, problem.severity);
    assert_eq!(found, (ProblemKind::DuplicateId, Severity::Warning));
    assert!(
        problem
            .message
            .ends_with("it is left out of the structure.")
    );
}

#[test]
fn different_spans_with_one_id_all_stay() {
    let mut trace = Trace::new(1);
    trace.span("a", (1, 0), SpanKind::Server, "root", (0, 100));
    trace.span("a", (2, 1), SpanKind::Internal, "one", (10, 20));
    trace.span("a", (2, 1), SpanKind::Internal, "other", (30, 40));
    let batch = trace.batch();
    for spans in both_orders(&batch) {
        let graph = Graph::new(&spans);
        assert_eq!(below(&graph, "a", "root"), ["a one", "a other"]);
        let analysis = analysed(&spans);
        let [problem] = &analysis.problems[..] else {
            panic!("{:?}", analysis.problems);
        };
        assert_eq!(problem.kind, ProblemKind::DuplicateId);
        assert!(
            problem
                .message
                .starts_with("`other` of a has the same id as `one` of a")
        );
    }
}

#[test]
fn many_spans_with_one_id_take_no_longer_than_others() {
    let mut trace = Trace::new(1);
    for time in 0..20_000 {
        trace.span("a", (1, 1), SpanKind::Internal, "one", (time, time + 1));
    }
    let batch = trace.batch();
    let spans = views(&batch);
    let index = SpanIndex::new(&spans);
    assert!(matches!(index.parent(&spans, 19_999), Parent::At(_)));
    assert_eq!(Graph::new(&spans).topological_order().len(), 20_000);
}
