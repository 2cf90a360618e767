//! Retries, storms and equal attempts agree on which spans ask for the same thing.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use quorate_analysis::{Analysis, FaultKind, History, Patterns, analyse, faults_of};
use quorate_trace::wire::SpanKind::{Client, Internal, Server};

use crate::kit::{Trace, attributes, id, int, views};

fn analysed(trace: &Trace) -> Analysis {
    let (patterns, history) = (Patterns::default(), History::default());
    let analysis = analyse(&views(&trace.batch()), &patterns, &history);
    let sealed = faults_of(&views(&trace.batch()), &patterns, &history);
    assert_eq!(sealed.faults, analysis.faults);
    analysis
}

fn storms(trace: &Trace) -> Vec<String> {
    let faults = analysed(trace).faults.into_iter();
    let storms = faults.filter(|fault| fault.kind == FaultKind::RetryStorm);
    storms.map(|fault| fault.message).collect()
}

/// A failed request whose calls have the numbers 10, 20 and so on. A call is described by its attributes, which may be
/// followed by ` -> SERVICE OPERATION` for the span that served it.
fn calling(calls: &[&str]) -> Trace {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "POST /orders", (0, 100));
    trace.fail(&[1], "");
    for (number, call) in (10..).step_by(10).zip(calls) {
        let (own, served) = call.split_once(" -> ").unwrap_or((call, ""));
        let span = trace.span("shop", (number, 1), Client, "call", (number, number + 8));
        span.attributes = attributes(own);
        if let Some((service, name)) = served.split_once(' ') {
            let times = (number + 1, number + 5);
            trace.span(service, (number + 1, number), Server, name, times);
        }
    }
    trace
}

/// Whether the two calls count as one request: for a retry, and for a storm.
fn are_same(one: &str, other: &str) -> [bool; 2] {
    let mut retried = calling(&[one, other]);
    retried.fail(&[10], "refused");
    let mut repeated = calling(&[one, other, one, other, one]);
    repeated.fail(&[10, 20, 30, 40, 50], "refused");
    let causes = analysed(&retried).root_causes;
    let is_retry = causes.iter().any(|cause| cause.span_id == id(1));
    [is_retry, !storms(&repeated).is_empty()]
}

fn pairs(table: &str) -> impl Iterator<Item = (&str, &str)> {
    (table.lines()).map(|line| line.trim().split_once(" | ").unwrap())
}

#[test]
fn different_requests_are_no_retry_no_storm_and_no_equal_attempts() {
    let table = "\
        http.path=/charge | http.path=/release
        http.target=/item?id=1 | http.target=/item?id=2
        url.path=/item url.query=id=1 | url.path=/item url.query=id=2
        url.template=/charge | url.template=/release
        url.full=http://ads/item | url.full=http://news/item
        url.full=http://s3/a?partNumber=1&X-Amz-Signature=1 | url.full=http://s3/a?partNumber=2&X-Amz-Signature=2
        url.full=http://stock/log?timestamp=1 | url.full=http://stock/log?timestamp=2
        http.url=http://stock/a http.method=PUT | http.url=http://stock/a http.method=DELETE
        http.path=/prices network.peer.address=10.0.0.1 | http.path=/stock network.peer.address=10.0.0.2
        url.full=http://localhost:8001/tx | url.full=http://localhost:8002/tx -> stock POST
        url.full=http://pay:8080/bob@example.com | url.full=http://stock:8080/bob@example.com
        url.full=http://s3/a?sig=1&update=charge | url.full=http://s3/a?sig=2&update=release
        peer.service=payments | peer.service=stock
        peer.service=http://localhost:8001 | peer.service=http://localhost:8002
        rpc.method=quorate.kv.v1.Kv/Write | rpc.method=quorate.kv.v1.Kv/Get
        rpc.service=Payments rpc.method=Put | rpc.service=Stock rpc.method=Put
        db.query.text=COMMIT | db.query.text=ROLLBACK
        db.operation.name=insert | db.operation.name=delete
        db.collection.name=orders | db.collection.name=stock
        db.namespace=orders | db.namespace=stock
        db.stored_procedure.name=charge | db.stored_procedure.name=refund
        db.query.text=q db.query.parameter.0=7 | db.query.text=q db.query.parameter.0=8
        messaging.destination.name=orders | messaging.destination.name=refunds
        messaging.operation.type=receive | messaging.operation.type=settle
        messaging.rabbitmq.destination.routing_key=paid | messaging.rabbitmq.destination.routing_key=failed
        a=b -> payments POST | a=b -> stock POST
        peer.service=api -> payments /charge | peer.service=api -> payments /refund
        a=b -> payments /charge | a=b -> payments /refund
        url.full=http://localhost:1/api -> payments POST | url.full=http://localhost:2/api -> stock POST";
    for (one, other) in pairs(table) {
        assert_eq!(are_same(one, other), [false; 2], "{one} | {other}");
        let mut trace = calling(&[one, other]);
        trace.fail(&[10, 20], "refused");
        assert_eq!(analysed(&trace).root_causes.len(), 2, "{one} | {other}");
    }
}

#[test]
fn a_retry_may_go_to_another_instance_and_have_another_signature() {
    let table = "\
        url.full=http://10.0.0.1/a | url.full=http://10.0.0.2:8080/a
        url.full=http://[fe80::1]/a | url.full=http://[fe80::2]/a -> stock GET
        url.full=http://stock-1/a -> stock GET | url.full=http://stock-2/a -> stock /a
        url.full=http://stock/a | url.full=http://stock/a -> stock GET
        url.full=http://stock/a -> blue GET | url.full=http://stock/a -> green GET
        url.full=http://s3/a?X-Amz-Date=1&X-Amz-Signature=1 | url.full=http://s3/a?X-Amz-Date=2&X-Amz-Signature=2
        http.target=/a?id=1&se=1&sig=1 | http.target=/a?id=1&se=2&sig=2
        rpc.method=Kv/Get server.address=one | rpc.method=Kv/Get server.address=two -> store Kv/Get
        db.system=mysql db.statement=q server.address=one | db.system=mysql db.statement=q server.address=two
        messaging.destination.name=jobs server.address=one | messaging.destination.name=jobs server.address=two";
    for (one, other) in pairs(table) {
        assert_eq!(are_same(one, other), [true; 2], "{one} | {other}");
    }
}

#[test]
fn a_rollback_does_not_hide_the_failure_before_it() {
    let mut trace = calling(&[
        "http.path=/charge -> payments POST /charge",
        "http.path=/release -> stock POST /release",
    ]);
    trace.fail(&[10, 11], "the database is down");
    assert_eq!(analysed(&trace).root_causes[0].span_id, id(11));
}

#[test]
fn a_storm_is_attributed_to_its_own_calls() {
    let [other, own] = ["http.path=/ads", "http.path=/stock"];
    let mut trace = calling(&[other, own, own, own, own, own]);
    trace.fail(&[10, 30, 40, 50, 60], "refused");
    let causes = analysed(&trace).root_causes;
    let has_storm = |at: usize| causes[at].reasons.concat().contains("5 times in a retry");
    let found = [0, 1].map(|at| (causes[at].span_id == id(10), has_storm(at)));
    assert_eq!(found, [(false, true), (true, false)]);
}

#[test]
fn attempts_with_different_statuses_are_different_causes() {
    let status = |code| format!("error.type=HttpError http.response.status_code={code}");
    let mut trace = calling(&[&status(503), &status(503), &status(401)]);
    trace.fail(&[10, 20, 30], "");
    let causes = analysed(&trace).root_causes;
    let expected = [
        "`call` of shop failed: HttpError (HTTP status 401).",
        "`call` of shop failed 2 times: HttpError (HTTP status 503).",
    ];
    assert_eq!(
        Vec::from_iter(causes.iter().map(|cause| cause.sentence())),
        expected
    );
    trace.fail(&[10, 20, 30], "request failed");
    assert_eq!(analysed(&trace).root_causes.len(), 2);
}

#[test]
fn a_span_that_counts_more_than_three_retries_is_a_storm() {
    let counting = |count: KeyValue| {
        let mut trace = Trace::new(1);
        let span = trace.span("shop", (1, 0), Internal, "charge", (0, 100));
        span.attributes = vec![count];
        trace
    };
    for key in ["retry.count", "http.request.resend_count"] {
        for few in [i64::MIN, -1, 0, 3] {
            assert_eq!(storms(&counting(int(key, few))), [""; 0]);
        }
        let trace = counting(int(key, 4));
        assert_eq!(storms(&trace), ["`charge` of shop counts 4 retries."]);
        assert_eq!(storms(&counting(int(key, i64::MAX))).len(), 1);
        for rule in ["enabled = false", "calls = 6"] {
            let patterns = toml::from_str(&format!("[retry_storm]\n{rule}")).unwrap();
            let found = faults_of(&views(&trace.batch()), &patterns, &History::default());
            assert_eq!(found.faults, []);
        }
    }
}

#[test]
fn a_storm_is_reported_once_although_its_spans_count_their_retries() {
    let calls = Vec::from_iter((0..7).map(|count| format!("http.request.resend_count={count}")));
    let mut trace = calling(&Vec::from_iter(calls.iter().map(String::as_str)));
    assert_eq!(storms(&trace), ["`call` of shop counts 6 retries."]);
    trace.fail(&[10, 20, 30, 40, 50, 60], "refused");
    trace.get(1).attributes = vec![int("retry.count", 6)];
    let expected =
        "`POST /orders` of shop made the call `call` 7 times within 60 ms; 6 of them failed.";
    assert_eq!(storms(&trace), [expected]);
}

#[test]
fn a_count_that_a_job_copies_to_its_spans_is_one_storm() {
    let mut trace = calling(&["retry.count=4 url.path=/a", "retry.count=4 url.path=/b"]);
    trace.get(1).attributes = vec![int("retry.count", 4)];
    assert_eq!(storms(&trace), ["`POST /orders` of shop counts 4 retries."]);
}

#[test]
fn a_server_that_fails_for_every_item_of_a_route_is_one_cause() {
    let mut trace = calling(&["url.path=/1 -> stock GET", "url.path=/2 -> stock GET"]);
    for (number, path) in [(11, "/1"), (21, "/2")] {
        trace.get(number).attributes = attributes(&format!("http.route=/:id url.path={path}"));
    }
    trace.fail(&[10, 11, 20, 21], "disk full");
    assert_eq!(analysed(&trace).root_causes.len(), 1);
}
