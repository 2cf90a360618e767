//! Why a span failed: a code outranks the words of a message, and words count only if the times allow their reading.

use opentelemetry_proto::tonic::trace::v1::span::Event;
use quorate_analysis::incident::{Comparison, Side};
use quorate_analysis::{History, Patterns, RootCause, analyse};
use quorate_trace::wire::SpanKind::{Client, Server};

use crate::kit::{Trace, attributes, id, text, views};

fn causes(trace: &Trace) -> Vec<RootCause> {
    let (patterns, history) = (Patterns::default(), History::default());
    analyse(&views(&trace.batch()), &patterns, &history).root_causes
}

fn first_cause(trace: &Trace) -> RootCause {
    causes(trace).remove(0)
}

/// A request with a call to its cache, which is span 2, and one to `orders`, which is span 3.
fn request(cache: (u64, u64), orders: (u64, u64)) -> Trace {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "POST /pay", (0, 100));
    trace.span("shop", (2, 1), Client, "GET cache", cache);
    trace.span("shop", (3, 1), Client, "Orders/Pay", orders);
    trace
}

fn failed(mut trace: Trace, code: &str, message: &str) -> Trace {
    trace.fail(&[1], "");
    trace.fail(&[2], "connection refused");
    trace.fail(&[3], message);
    trace.get(3).attributes = attributes(code);
    trace
}

#[test]
fn a_code_outranks_the_word_cancelled() {
    for (code, cause) in [
        ("rpc.status_code=INTERNAL", 3),
        ("http.response.status_code=409", 3),
        ("error.type=INTERNAL", 3),
        ("error.type=500", 3),
        ("error.type=cancelled http.response.status_code=409", 3),
        ("rpc.status_code=CANCELLED", 2),
        ("http.response.status_code=499", 2),
        // The response had begun when the call was cancelled.
        ("http.response.status_code=200", 2),
        ("", 2),
    ] {
        let trace = failed(request((5, 90), (5, 95)), code, "order 17 is cancelled");
        assert_eq!(first_cause(&trace).span_id, id(cause), "{code}");
    }
    let message = "column cancelled_at does not exist";
    let trace = failed(
        request((5, 90), (5, 95)),
        "db.response.status_code=42703",
        message,
    );
    assert_eq!(first_cause(&trace).span_id, id(3));
}

#[test]
fn a_call_with_only_the_word_cancelled_can_cancel_its_sibling() {
    let mut trace = failed(request((5, 90), (5, 95)), "rpc.status_code=CANCELLED", "");
    trace.fail(&[2], "order 17 is cancelled");
    assert_eq!(first_cause(&trace).span_id, id(2));
}

#[test]
fn a_call_is_cancelled_by_a_sibling_only_if_the_times_allow_it() {
    // The cause if only the message says "cancelled", and if the code does.
    for (cache, orders, causes) in [
        ((2, 5), (10, 95), [3, 3]),
        ((2, 5), (10, 13), [3, 3]),
        ((2, 5), (2, 95), [3, 2]),
        ((2, 5), (2, 9), [2, 2]),
        ((2, 70), (2, 95), [2, 2]),
        // The context was already cancelled, so the call failed at once.
        ((2, 5), (10, 10), [2, 2]),
    ] {
        for (code, cause) in ["", "rpc.status_code=CANCELLED"].into_iter().zip(causes) {
            let trace = failed(request(cache, orders), code, "order 17 is cancelled");
            let found = first_cause(&trace).span_id;
            assert_eq!(found, id(cause), "{cache:?} {orders:?} {code}");
        }
    }
}

#[test]
fn the_word_deadline_counts_only_without_a_code_and_at_the_end_of_the_caller() {
    for (code, orders, is_timeout) in [
        ("", (90, 99), true),
        ("http.response.status_code=504", (90, 99), true),
        ("rpc.status_code=FAILED_PRECONDITION", (90, 99), false),
        ("", (60, 65), false),
    ] {
        let mut trace = request((0, 60), orders);
        trace.fail(&[1, 3], "the deadline has passed");
        trace.get(3).attributes = attributes(code);
        let blames_slow_call = causes(&trace).iter().any(|cause| cause.span_id == id(2));
        assert_eq!(blames_slow_call, is_timeout, "{code} {orders:?}");
    }
}

#[test]
fn an_incident_does_not_say_that_failed_requests_succeeded() {
    for code in ["rpc.status_code=INTERNAL", "rpc.status_code=CANCELLED"] {
        let normal = || request((5, 90), (5, 95));
        let mut comparison = Comparison::default();
        for _ in 0..20 {
            comparison.add(Side::Normal, &views(&normal().batch()));
            let trace = failed(normal(), code, "column cancelled_at does not exist");
            comparison.add(Side::Incident, &views(&trace.batch()));
        }
        let report = serde_json::to_string(&comparison.finish()).unwrap();
        assert!(report.contains("cancelled_at"), "{report}");
        assert!(!report.contains("still succeeded"), "{report}");
    }
}

fn lone_failure(pairs: &str) -> Trace {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET", (0, 9)).attributes = attributes(pairs);
    trace.fail(&[1], "");
    trace
}

#[test]
fn the_last_exception_is_the_reason() {
    let mut trace = lone_failure("");
    trace.get(1).events = Vec::from(["CacheMiss", "SQLException"].map(|kind| Event {
        name: "exception".to_owned(),
        attributes: vec![text("exception.type", kind)],
        ..Event::default()
    }));
    let expected = "`GET` of shop failed: SQLException.";
    assert_eq!(first_cause(&trace).sentence(), expected);
}

#[test]
fn the_error_type_other_is_no_reason() {
    let trace = lone_failure("error.type=_OTHER http.response.status_code=503");
    let expected = "`GET` of shop failed: HTTP status 503.";
    assert_eq!(first_cause(&trace).sentence(), expected);
}
