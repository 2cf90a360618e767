//! Attempts that fail in the same way are one root cause.

use opentelemetry_proto::tonic::trace::v1::span::Event;
use quorate_analysis::{History, Patterns, RootCause, analyse};
use quorate_trace::wire::SpanKind::{Client, Internal, Server};

use crate::kit::{Trace, id, int, text, views};

fn causes(trace: &Trace) -> Vec<RootCause> {
    let (patterns, history) = (Patterns::default(), History::default());
    analyse(&views(&trace.batch()), &patterns, &history).root_causes
}

fn sentences(trace: &Trace) -> Vec<String> {
    let mut sentences = Vec::from_iter(causes(trace).iter().map(RootCause::sentence));
    sentences.sort();
    sentences
}

/// A write whose attempts fail in the store. They have the numbers 10, 20 and so on.
fn retried(failures: u64) -> Trace {
    let mut trace = Trace::new(1);
    trace.span("client", (1, 0), Internal, "put", (0, 100 * failures + 200));
    for attempt in 1..=failures {
        let (number, start) = (10 * attempt, 100 * attempt);
        trace.call(
            ("client", "store"),
            (number, 1),
            "Write",
            (start, start + 8),
        );
        trace.span(
            "store",
            (number + 2, number + 1),
            Internal,
            "write",
            (start + 2, start + 4),
        );
        trace.fail(&[number, number + 1], "unavailable");
        trace.fail(&[number + 2], "not leader");
    }
    trace
}

#[test]
fn equal_attempts_are_one_cause_with_their_number() {
    for (failures, expected) in [
        (1, "`write` of store failed: not leader."),
        (2, "`write` of store failed 2 times: not leader."),
        (9, "`write` of store failed 9 times: not leader."),
        (
            300,
            "`write` of store failed at least 256 times: not leader.",
        ),
    ] {
        assert_eq!(sentences(&retried(failures)), [expected]);
    }
    let cause = &causes(&retried(9))[0];
    assert_eq!(cause.span_id, id(12));
    assert_eq!(
        cause.reasons.last().unwrap(),
        "It explains 28 of 28 faults."
    );
}

#[test]
fn attempts_with_another_error_or_target_are_other_causes() {
    let mut trace = retried(3);
    trace.fail(&[22], "disk full");
    let expected = [
        "`write` of store failed 2 times: not leader.",
        "`write` of store failed: disk full.",
    ];
    assert_eq!(sentences(&trace), expected);

    for other in [int("server.port", 7002), text("url.full", "http://store/b")] {
        let mut trace = retried(0);
        for number in 2..=4 {
            let call = trace.span("client", (number, 1), Client, "GET", (number, number + 1));
            call.attributes = vec![text("server.address", "store")];
            trace.fail(&[number], "refused");
        }
        trace.get(4).attributes.push(other);
        let expected = [
            "`GET` of client failed 2 times: refused.",
            "`GET` of client failed: refused.",
        ];
        assert_eq!(sentences(&trace), expected);
    }
}

#[test]
fn attempts_that_time_out_are_one_cause() {
    let mut trace = retried(0);
    for (number, start) in [(10, 0), (20, 60), (30, 120)] {
        trace.call(
            ("client", "store"),
            (number, 1),
            "Write",
            (start, start + 50),
        );
        trace.fail(&[number], "deadline exceeded");
    }
    let expected = "`Write` of store was too slow for its caller 3 times.";
    assert_eq!(sentences(&trace), [expected]);
}

#[test]
fn many_handled_failures_do_not_outrank_the_one_that_failed_the_request() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 1_000));
    trace.call(("shop", "ads"), (2, 1), "Get", (0, 500));
    trace.get(2).attributes = vec![int("http.response.status_code", 200)];
    for number in 10..50 {
        trace.span(
            "ads",
            (number, 3),
            Client,
            "GET",
            (10 * number, 10 * number + 9),
        );
        trace.fail(&[number], "refused");
    }
    trace.call(("shop", "payments"), (4, 1), "Charge", (990, 999));
    trace.fail(&[1, 4, 5], "declined");
    let services = Vec::from_iter(causes(&trace).into_iter().map(|cause| cause.service));
    assert_eq!(services, ["payments", "ads"]);
}

#[test]
fn the_attempt_that_failed_the_request_is_kept_in_a_retry_storm() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), Internal, "charge", (5, 95));
    for number in 3..8 {
        trace.span(
            "shop",
            (number, 2),
            Client,
            "POST",
            (10 * number, 10 * number + 9),
        );
    }
    trace.fail(&[1, 2, 3, 4, 5, 6, 7], "refused");
    let cause = &causes(&trace)[0];
    assert_eq!(cause.path, [1, 2, 7].map(id), "{cause:?}");
}

#[test]
fn errors_that_differ_beyond_their_shown_text_are_other_causes() {
    let mut trace = retried(2);
    for number in [12, 22] {
        trace.fail(&[number], &format!("{} {number}", "x".repeat(200)));
    }
    assert_eq!(causes(&trace).len(), 2);

    let mut trace = retried(2);
    for (number, kind) in [(12, "DiskFull"), (22, "Corrupt")] {
        trace.get(number).events.push(Event {
            name: "exception".to_owned(),
            attributes: vec![text("exception.type", kind)],
            ..Event::default()
        });
    }
    assert_eq!(causes(&trace).len(), 2);
}

#[test]
fn an_error_is_followed_across_the_lost_spans_of_any_attempt() {
    for start in [10, 60] {
        let mut trace = Trace::new(1);
        trace.span("shop", (1, 0), Server, "GET /", (0, 100));
        trace.span("shop", (2, 1), Client, "POST", (5, 45));
        trace.span("shop", (3, 1), Client, "POST", (55, 95));
        trace.span("stock", (5, 4), Client, "SELECT", (start, start + 30));
        trace.fail(&[1, 2, 3, 5], "");
        assert_eq!(causes(&trace)[0].span_id, id(5), "{start}");
    }
}
