//! Root causes in traces as real proxies and SDKs record them.

use std::slice::from_ref;

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::trace::v1::span::Event;
use quorate_analysis::{
    Analysis, History, Patterns, Severity, analyse_linked, faults_of, remove_unfinished_copies,
};
use quorate_trace::SpanId;
use quorate_trace::wire::SpanKind::{Client, Consumer, Internal, Producer, Server, Unspecified};

use crate::kit::{EPOCH, MS, Trace, id, int, text, views};

/// The analysis of the first trace, with a limit of 500 ms for spans named `checkout`.
fn analysed(trace: &Trace, linked: &[&Trace]) -> Analysis {
    let patterns: Patterns =
        toml::from_str("[[latency]]\noperation = \"checkout\"\nmax = \"500ms\"").unwrap();
    let (batch, others): (_, Vec<_>) = (
        trace.batch(),
        linked.iter().map(|trace| trace.batch()).collect(),
    );
    let others: Vec<_> = others.iter().map(views).collect();
    let others: Vec<_> = others.iter().map(Vec::as_slice).collect();
    let analysis = analyse_linked(&views(&batch), &others, &patterns, &History::default());
    let sealed = faults_of(&views(&batch), &patterns, &History::default());
    assert_eq!(sealed.faults, analysis.faults);
    analysis
}

fn first_cause(trace: &Trace) -> SpanId {
    analysed(trace, &[]).root_causes[0].span_id
}

/// A client calls the shop through a proxy, whose two spans have no status.
fn proxied() -> Trace {
    let mut trace = Trace::new(1);
    trace.span("client", (1, 0), Client, "GET", (0, 40));
    trace.span("proxy", (2, 1), Server, "ingress", (2, 32));
    trace.span("proxy", (3, 2), Client, "egress", (3, 31));
    trace.span("shop", (4, 3), Server, "GET /", (4, 20));
    trace
}

#[test]
fn errors_pass_through_proxies_without_a_status() {
    let marks = [
        vec![text("error", "true"), text("http.status_code", "500")],
        vec![int("http.response.status_code", 502)],
        vec![
            text("http.status_code", "200"),
            text("grpc.status_code", "14"),
        ],
        vec![text("error.type", "upstream_reset")],
        vec![],
    ];
    for attributes in marks {
        let mut trace = proxied();
        trace.fail(&[1, 4], "");
        trace.get(2).attributes = attributes.clone();
        trace.get(3).attributes = attributes.clone();
        let analysis = analysed(&trace, &[]);
        let causes: Vec<_> = analysis
            .root_causes
            .iter()
            .map(|cause| cause.span_id)
            .collect();
        assert_eq!(causes, [id(4)], "{attributes:?}");
        let worst = &analysis.faults[0];
        assert_eq!((worst.span_id, worst.severity), (id(4), Severity::Critical));
    }
}

#[test]
fn a_proxy_that_answered_with_success_did_not_pass_the_error_on() {
    let mut trace = proxied();
    trace.fail(&[1, 4], "");
    trace.get(2).attributes = vec![int("http.response.status_code", 200)];
    assert_eq!(first_cause(&trace), id(1));
}

/// The shop fails. Before that, `ads` has answered with a status, after a failure of its cache.
fn analysed_with_status(status: &[KeyValue]) -> Analysis {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.call(("shop", "ads"), (2, 1), "Ads/Get", (10, 50));
    trace.span("ads", (4, 3), Client, "GET cache", (20, 30));
    trace.span("shop", (5, 1), Client, "Log/Put", (2, 8));
    trace.fail(&[1, 4, 5], "");
    for number in [2, 3, 5] {
        trace.get(number).attributes = status.to_vec();
    }
    analysed(&trace, &[])
}

#[test]
fn every_grpc_status_gives_the_same_report_in_each_convention() {
    let names = "OK CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED RESOURCE_EXHAUSTED \
                 FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED";
    let report = |status: &[KeyValue]| serde_json::to_value(analysed_with_status(status)).unwrap();
    for (code, name) in (0..).zip(names.split(' ')) {
        let expected = report(&[int("rpc.grpc.status_code", code)]);
        let connect = name.to_lowercase().replace("cancelled", "canceled");
        for attribute in [
            text("rpc.status_code", name),
            text("rpc.status_code", &code.to_string()),
            text("rpc.response.status_code", name),
            text("rpc.connect_rpc.error_code", &connect),
        ] {
            assert_eq!(report(from_ref(&attribute)), expected, "{attribute:?}");
        }
    }
    let survived = analysed_with_status(&[text("rpc.status_code", "OK")]);
    assert_ne!(survived.root_causes[0].service, "ads");
}

/// The reasons for a trace of one failed call.
fn reasons_of_call(attributes: Vec<KeyValue>) -> String {
    let mut trace = Trace::new(1);
    trace
        .span("shop", (1, 0), Client, "call", (0, 9))
        .attributes = attributes;
    trace.fail(&[1], "");
    analysed(&trace, &[]).root_causes[0].reasons.join(" ")
}

#[test]
fn a_failed_call_names_its_code_and_its_callee() {
    let server = |host| vec![text("server.address", host), int("server.port", 7001)];
    let http = int("http.response.status_code", 503);
    let json_rpc = text("rpc.system.name", "jsonrpc");
    let redis = vec![text("db.system.name", "redis"), text("db.namespace", "0")];
    let both = vec![
        text("service.peer.name", "new"),
        text("peer.service", "old"),
    ];
    for (attributes, expected) in [
        (
            vec![http.clone(), text("error.type", "503")],
            "failed: HTTP status 503.",
        ),
        (
            vec![http, text("error.type", "reset")],
            "failed: reset (HTTP status 503).",
        ),
        (
            vec![
                text("rpc.system", "grpc_web"),
                int("rpc.grpc.status_code", 5),
            ],
            "failed: gRPC status NOT_FOUND.",
        ),
        (
            vec![json_rpc, text("rpc.status_code", "1")],
            "failed: RPC status 1.",
        ),
        (
            vec![int("rpc.jsonrpc.error_code", 1)],
            "failed: RPC status 1.",
        ),
        (both, "waited for new,"),
        (
            vec![text("http.url", "https://me:secret@cart:8080/a?b")],
            "waited for cart:8080,",
        ),
        (
            vec![text("url.full", "http://10.0.0.7/a")],
            "waited for 10.0.0.7,",
        ),
        (vec![text("http.url", "/a")], "waited for something"),
        (server("127.0.0.1"), "waited for 127.0.0.1:7001,"),
        (server("::1"), "waited for [::1]:7001,"),
        (
            [redis, server("carts")].concat(),
            "waited for redis at carts:7001,",
        ),
    ] {
        let reasons = reasons_of_call(attributes);
        assert!(reasons.contains(expected), "{expected} {reasons}");
    }
}

#[test]
fn the_error_attribute_alone_is_a_fault() {
    let mut trace = proxied();
    trace.get(2).attributes = vec![text("error", "false"), text("note", "error")];
    assert!(analysed(&trace, &[]).faults.is_empty());
    for number in [2, 3] {
        trace.get(number).attributes = vec![text("error", "true")];
    }
    assert_eq!(first_cause(&trace), id(3));
}

#[test]
fn a_failure_code_or_an_exception_without_a_status_is_a_cause() {
    let mut trace = proxied();
    trace.fail(&[1, 2, 3], "");
    trace.get(4).attributes = vec![int("http.status_code", 503)];
    let cause = &analysed(&trace, &[]).root_causes[0];
    assert_eq!(cause.sentence(), "`GET /` of shop failed: HTTP status 503.");
    trace.get(4).attributes.clear();
    trace.get(4).events.push(Event {
        name: "exception".to_owned(),
        attributes: vec![text("exception.type", "KeyError")],
        ..Event::default()
    });
    let cause = &analysed(&trace, &[]).root_causes[0];
    assert_eq!(cause.sentence(), "`GET /` of shop failed: KeyError.");
}

#[test]
fn a_span_without_a_status_that_continued_after_an_error_handled_it() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), Internal, "load", (5, 60));
    trace.span("shop", (3, 2), Client, "cache", (10, 20));
    trace.fail(&[1, 3], "");
    assert_eq!(first_cause(&trace), id(3));
    trace.span("shop", (4, 2), Client, "SELECT", (25, 55));
    assert_eq!(first_cause(&trace), id(1));
}

#[test]
fn an_error_whose_retry_succeeded_is_not_the_cause() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace
        .span("shop", (2, 1), Client, "GET", (5, 10))
        .attributes = vec![text("url.full", "http://a")];
    trace
        .span("shop", (3, 1), Client, "GET", (20, 30))
        .attributes = vec![text("url.full", "http://b")];
    trace.fail(&[1, 2], "");
    assert_eq!(first_cause(&trace), id(2));
    trace.get(3).attributes = vec![text("url.full", "http://a")];
    assert_eq!(first_cause(&trace), id(1));
}

#[test]
fn a_call_that_was_cancelled_after_its_sibling_failed_is_not_the_cause() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), Client, "prices", (5, 90));
    trace.span("shop", (3, 1), Client, "stock", (5, 95));
    trace.fail(&[1, 2], "out of memory");
    trace.fail(&[3], "context canceled");
    assert_eq!(first_cause(&trace), id(2));
}

#[test]
fn the_call_that_used_up_a_deadline_is_the_cause() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 1_000));
    trace.span("shop", (2, 1), Client, "prices", (5, 980));
    trace.span("shop", (3, 1), Client, "stock", (985, 999));
    trace.fail(&[1, 3], "context deadline exceeded");
    assert_eq!(first_cause(&trace), id(2));
}

#[test]
fn a_rejected_request_is_not_a_timeout() {
    let mut trace = Trace::new(1);
    trace.call(("client", "shop"), (1, 0), "GET", (0, 100));
    trace.span("shop", (3, 2), Client, "SELECT", (5, 95));
    trace.fail(&[1], "");
    assert_eq!(first_cause(&trace), id(3));
    trace.get(1).attributes = vec![int("http.response.status_code", 404)];
    assert_eq!(first_cause(&trace), id(1));
    trace.get(1).attributes = vec![text("rpc.status_code", "NOT_FOUND")];
    assert_eq!(first_cause(&trace), id(1));
}

#[test]
fn background_work_that_fails_later_is_not_the_cause() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), Client, "SELECT", (5, 80));
    trace.span("shop", (3, 1), Client, "report the error", (90, 400));
    trace.fail(&[1, 2, 3], "");
    assert_eq!(first_cause(&trace), id(2));
}

#[test]
fn an_error_is_followed_across_lost_spans() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 100));
    trace.span("shop", (2, 1), Client, "POST", (5, 90));
    trace.span("stock", (4, 3), Client, "SELECT", (20, 80));
    trace.fail(&[1, 2, 4], "");
    assert_eq!(first_cause(&trace), id(4));
    trace.shift("stock", 200 * MS as i64);
    assert_eq!(first_cause(&trace), id(2));
}

/// A request, and its handler in a trace of its own with a link to it.
fn request_and_handler() -> (Trace, Trace) {
    let (mut request, mut handler) = (Trace::new(1), Trace::new(2));
    request.span("shop", (1, 0), Server, "GET /ads", (0, 30));
    request.fail(&[1], "");
    handler.span("shop", (2, 0), Server, "handler", (5, 20));
    handler.span("shop", (3, 2), Client, "GetAds", (6, 19));
    handler.fail(&[2, 3], "connection refused");
    handler.link(2, (1, 1), Vec::new());
    (request, handler)
}

#[test]
fn a_linked_span_is_the_cause_only_if_it_failed_first() {
    let (mut request, handler) = request_and_handler();
    let cause = |request: &Trace| analysed(&handler, &[request]).root_causes[0].span_id;
    assert_eq!(cause(&request), id(3));
    request.get(1).end_time_unix_nano = EPOCH + 19 * MS - 400_000;
    assert_eq!(
        cause(&request),
        id(3),
        "the order is within the clock's resolution"
    );
    request.get(1).end_time_unix_nano = EPOCH + 4 * MS;
    assert_eq!(cause(&request), id(1));
    request.shift("shop", 5_000 * MS as i64);
    request.get(1).end_time_unix_nano -= MS;
    assert_eq!(
        cause(&request),
        id(1),
        "the link shows that its clock is ahead"
    );
}

#[test]
fn a_slow_producer_does_not_explain_the_error_of_its_consumer() {
    let (mut producer, mut consumer) = (Trace::new(1), Trace::new(2));
    producer.span("shop", (1, 0), Server, "checkout", (0, 900));
    producer.span("shop", (2, 1), Producer, "send", (890, 895));
    consumer.span("mail", (3, 0), Consumer, "process", (1_000, 1_100));
    consumer.fail(&[3], "no such mailbox");
    consumer.link(3, (1, 2), Vec::new());
    assert_eq!(
        analysed(&consumer, &[&producer]).root_causes[0].span_id,
        id(3)
    );
}

fn is_on_path(trace: &Trace, number: u64) -> bool {
    let path = analysed(trace, &[]).critical_path;
    assert!(path.windows(2).all(|pair| pair[0].to == pair[1].from));
    path.iter().any(|segment| segment.span_id == id(number))
}

#[test]
fn a_coarse_clock_does_not_take_a_call_off_the_critical_path() {
    for (length, overhang_ns, is_awaited) in [
        (10, 600_000, true),
        (10, 2 * MS, false),
        (900, 15 * MS, true),
        (900, 50 * MS, false),
    ] {
        let mut over_parent = Trace::new(1);
        over_parent.span("shop", (1, 0), Server, "checkout", (0, length));
        over_parent
            .span("shop", (2, 1), Client, "pay", (1, length))
            .end_time_unix_nano += overhang_ns;
        assert_eq!(is_on_path(&over_parent, 2), is_awaited, "{overhang_ns}");
        let mut over_sibling = Trace::new(2);
        over_sibling.span("shop", (1, 0), Server, "checkout", (0, length + 100));
        over_sibling
            .span("shop", (2, 1), Client, "pay", (0, length))
            .end_time_unix_nano += overhang_ns;
        over_sibling.span("shop", (3, 1), Client, "mail", (length, length + 99));
        assert_eq!(is_on_path(&over_sibling, 2), is_awaited, "{overhang_ns}");
    }
}

#[test]
fn a_coarse_clock_is_neither_skew_nor_a_cause() {
    let mut trace = Trace::new(1);
    trace
        .span("proxy", (1, 0), Client, "checkout", (0, 900))
        .start_time_unix_nano += 485_000;
    trace.span("shop", (2, 1), Server, "POST", (0, 899));
    trace
        .span("shop", (3, 2), Client, "pay", (1, 899))
        .end_time_unix_nano += 600_000;
    let analysis = analysed(&trace, &[]);
    assert_eq!(analysis.problems, []);
    assert_eq!(analysis.root_causes[0].span_id, id(3));
}

#[test]
fn network_delay_names_the_link_and_the_callee() {
    for kinds in [(Client, Server), (Unspecified, Unspecified)] {
        let mut trace = Trace::new(1);
        trace.span("shop", (1, 0), Server, "checkout", (0, 900));
        trace.span("shop", (2, 1), kinds.0, "POST", (10, 890));
        trace.span("stock", (3, 2), kinds.1, "Reserve", (450, 460));
        let cause = &analysed(&trace, &[]).root_causes[0];
        assert_eq!(
            (cause.service.as_str(), &cause.path),
            ("stock", &[1, 2, 3].map(id).to_vec())
        );
        assert_eq!(
            cause.sentence(),
            "The call from shop to stock lost 870 ms on the network or in a queue; `Reserve` of stock itself took 10 ms."
        );
    }
}

#[test]
fn a_few_long_calls_name_the_callee_and_many_short_ones_the_caller() {
    for (calls, service) in [(6, "stock"), (60, "shop")] {
        let mut trace = Trace::new(1);
        trace.span("shop", (1, 0), Server, "checkout", (0, 1_210));
        for call in 0..calls {
            let times = (call * 1_200 / calls, (call + 1) * 1_200 / calls);
            trace.call(("shop", "stock"), (2 + 2 * call, 1), "Get", times);
        }
        assert_eq!(analysed(&trace, &[]).root_causes[0].service, service);
    }
}

#[test]
fn delays_to_several_callees_name_the_caller() {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), Server, "GET /", (0, 1_500));
    for (number, callee, start) in [(2, "stock", 0), (4, "prices", 700)] {
        trace.span(
            "shop",
            (number, 1),
            Client,
            "checkout",
            (start, start + 690),
        );
        trace.span(
            callee,
            (number + 1, number),
            Server,
            "GET",
            (start + 5, start + 9),
        );
    }
    assert_eq!(analysed(&trace, &[]).root_causes[0].service, "shop");
}

#[test]
fn a_span_beside_the_call_that_it_waits_for_is_not_the_cause() {
    let mut trace = Trace::new(1);
    trace.span("gateway", (1, 0), Server, "checkout", (0, 900));
    trace.span("gateway", (2, 1), Internal, "checkout", (1, 899));
    trace.call(("gateway", "shop"), (3, 1), "POST", (5, 895));
    let causes = analysed(&trace, &[]).root_causes;
    assert_eq!(
        causes.iter().map(|cause| cause.span_id).collect::<Vec<_>>(),
        [id(4)]
    );
}

#[test]
fn only_the_finished_copy_of_a_span_is_kept() {
    for finished in [0, 1] {
        let mut trace = Trace::new(1);
        for copy in [0, 1] {
            let span = trace.span("job", (1, 0), Internal, "import", (0, 1_500));
            span.end_time_unix_nano *= u64::from(copy == finished);
        }
        // The two sides of a call may share an id, and are not copies.
        trace.span("job", (2, 1), Client, "GET", (10, 20));
        trace.span("files", (2, 1), Server, "GET", (11, 19));
        let batch = trace.batch();
        let mut spans = views(&batch);
        remove_unfinished_copies(&mut spans);
        let durations: Vec<_> = spans.iter().map(|span| span.duration() / MS).collect();
        assert_eq!(durations, [1_500, 10, 8]);
    }
}

#[test]
fn a_late_child_is_skew_only_if_its_parent_is_known_to_have_waited() {
    for (kinds, parent_ms, follows, is_skew) in [
        ((Client, Server), 10, false, true),
        ((Server, Server), 10, false, true),
        ((Client, Unspecified), 10, false, true),
        ((Client, Server), 10, true, false),
        ((Server, Unspecified), 10, false, false),
        ((Unspecified, Unspecified), 10, false, false),
        // A one-way call in Zipkin's format.
        ((Client, Server), 0, false, false),
    ] {
        let mut trace = Trace::new(1);
        trace.span("web", (1, 0), kinds.0, "request", (0, parent_ms));
        trace.span("mailer", (2, 1), kinds.1, "mail", (30_000, 30_004));
        if follows {
            trace.link(
                2,
                (1, 1),
                vec![text("opentracing.ref_type", "follows_from")],
            );
        }
        let analysis = analysed(&trace, &[]);
        let is_moved = analysis.skew.iter().any(|skew| skew.offset_ns != 0);
        assert_eq!(is_moved, is_skew, "{kinds:?} {parent_ms} {follows}");
        assert!(!follows || analysis.problems.is_empty());
    }
}

#[test]
fn a_span_that_follows_from_its_parent_neither_delays_nor_fails_it() {
    let mut trace = Trace::new(1);
    trace.span("web", (1, 0), Server, "request", (0, 100));
    trace.span("mailer", (2, 1), Server, "mail", (5, 95));
    trace.fail(&[1, 2], "failed");
    assert!(is_on_path(&trace, 2));
    assert_eq!(analysed(&trace, &[]).root_causes.len(), 1);
    trace.link(
        2,
        (1, 1),
        vec![text("opentracing.ref_type", "follows_from")],
    );
    assert!(!is_on_path(&trace, 2));
    let causes = analysed(&trace, &[]).root_causes;
    assert!(causes.iter().any(|cause| cause.span_id == id(1)));
}

#[test]
fn a_server_error_of_json_rpc_without_a_status_is_a_cause() {
    for (code, cause) in [(-32_603, 2), (-32_000, 2), (-32_602, 1), (2, 1)] {
        let mut trace = Trace::new(1);
        trace.span("shop", (1, 0), Server, "GET /", (0, 100));
        trace.span("shop", (2, 1), Client, "call", (5, 90));
        trace.get(2).attributes = vec![int("rpc.jsonrpc.error_code", code)];
        trace.fail(&[1], "");
        assert_eq!(first_cause(&trace), id(cause), "{code}");
    }
}
