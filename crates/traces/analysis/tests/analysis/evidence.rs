//! A span is the cause only if the evidence singles it out. Otherwise the answer has all candidates.

use opentelemetry_proto::tonic::trace::v1::span::Event;
use quorate_analysis::{Analysis, History, Patterns, analyse, attempt_groups};
use quorate_trace::wire::SpanKind::{self, Client, Internal, Server};

use crate::kit::{Trace, attributes, id, views};

/// A trace with one span per line: `NAME FROM-TO [KEY=VALUE...] [! MESSAGE]`. Two more spaces of indentation make a child.
/// A name that ends in `@SERVICE` is a server's span, one that ends in `()` is internal, and any other is a call.
fn written(lines: &str) -> Trace {
    let mut trace = Trace::new(1);
    let mut above: Vec<(usize, u64, &str)> = Vec::new();
    for (number, line) in (1..).zip(lines.lines().filter(|line| !line.trim().is_empty())) {
        let indent = line.len() - line.trim_start().len();
        above.retain(|(other, ..)| *other < indent);
        let (_, parent, caller) = above.last().copied().unwrap_or_default();
        let (span, failure) = line.split_once('!').unzip();
        let mut words = span.unwrap_or(line).split_whitespace();
        let (name, times) = (words.next().unwrap(), words.next().unwrap());
        let (name, service, kind): (_, _, SpanKind) = match name.split_once('@') {
            Some((name, service)) => (name, service, Server),
            None if name.ends_with("()") => (name, caller, Internal),
            None => (name, caller, Client),
        };
        let (from, to) = times.split_once('-').unwrap();
        let times = (from.parse().unwrap(), to.parse().unwrap());
        let span = trace.span(service, (number, parent), kind, name, times);
        span.attributes = attributes(&Vec::from_iter(words).join(" "));
        if let Some(message) = failure {
            trace.fail(&[number], message.trim());
        }
        above.push((indent, number, service));
    }
    trace
}

fn analysed(lines: &str) -> Analysis {
    let batch = written(lines).batch();
    analyse(&views(&batch), &Patterns::default(), &History::default())
}

/// The name of the first root cause, followed by those of its alternatives.
fn candidates(lines: &str) -> String {
    let batch = written(lines).batch();
    let cause = serde_json::to_value(&analysed(lines).root_causes[0]).unwrap();
    let others = cause["alternatives"].as_array().into_iter().flatten();
    let names = [&cause["spanId"]].into_iter().chain(others).map(|id| {
        let mut spans = batch.spans();
        let span = spans.find(|span| *id == span.span_id.to_string());
        span.unwrap().name
    });
    Vec::from_iter(names).join(" or ")
}

#[test]
fn a_repeated_message_outranks_a_rollback() {
    for rollback in [
        "release 40-60 ! no such hold",
        "charge 40-60",
        "release 40-60",
    ] {
        let trace = format!(
            "order@shop 0-70 ! order failed: card declined upstream
               charge 10-30 !
                 pay@payments 11-29 ! card declined upstream
               {rollback}"
        );
        assert_eq!(candidates(&trace), "pay", "{rollback}");
    }
}

#[test]
fn a_message_is_followed_through_spans_that_have_none() {
    let trace = "
        GET@edge 0-90 ! upstream: card declined
          POST 1-89 !
            order@shop 2-88 !
              saga() 5-80
                charge 10-30 ! payments: card declined
                release 40-60";
    assert_eq!(candidates(trace), "charge");
}

#[test]
fn a_call_that_began_after_the_exception_of_its_parent_comes_after_that() {
    for (is_report, expected) in [(true, 1), (false, 2)] {
        let mut trace = written(
            "order@shop 0-100 ! ValueError: invalid quantity
               POST 55-99 http.status_code=429 !",
        );
        let call = trace.get(2);
        let time_unix_nano = match is_report {
            true => call.start_time_unix_nano - 1_000,
            false => call.end_time_unix_nano,
        };
        trace.get(1).events.push(Event {
            name: "exception".to_owned(),
            time_unix_nano,
            ..Event::default()
        });
        let batch = trace.batch();
        let analysis = analyse(&views(&batch), &Patterns::default(), &History::default());
        assert_eq!(analysis.root_causes[0].span_id, id(expected));
    }
}

#[test]
fn a_status_is_weaker_evidence_than_a_url() {
    let gateway = "
        GET@edge 0-90 ! Request failed with status code 503
          order@shop 2-88 !
            recommend 5-10 http.status_code=503 !
            items 12-40
            SELECT 45-86 ! connection refused";
    assert_eq!(candidates(gateway), "SELECT or recommend");
    for (url, expected) in [("http://stock/x", "stock"), ("/", "stock or page")] {
        let trace = format!(
            "page@shop 0-40 ! HTTPStatusError: Server error '500' for url '{url}'
               GET 2-30 url.full=http://stock/x http.status_code=500 !
                 stock@stock 3-29 ! KeyError: 'sku'
               send() 32-34"
        );
        assert_eq!(candidates(&trace), expected);
    }
}

#[test]
fn without_a_repeated_message_a_rollback_leaves_two_candidates() {
    for (own, rollback, expected) in [
        ("", "release 40-60 ! no such hold", "release or charge"),
        ("", "release 40-60", "charge or order"),
        ("Internal Server Error", "release 40-60", "charge or order"),
        ("checkout failed", "release 40-60", "charge or order"),
        ("KeyError: 'price'", "release 40-60", "order or charge"),
        ("", "charge 40-60", "order or charge"),
    ] {
        let trace = format!(
            "order@shop 0-62 ! {own}
               charge 10-30 ! card declined
               {rollback}"
        );
        assert_eq!(candidates(&trace), expected, "{own} {rollback}");
    }
}

#[test]
fn the_sentence_of_an_uncertain_cause_names_the_other_candidates() {
    let trace = "
        order@shop 0-62 !
          charge 10-30 ! card declined
          release 40-60 ! no such hold";
    let sentences = Vec::from_iter(analysed(trace).root_causes.iter().map(|it| it.sentence()));
    let expected = [
        "Uncertain: `release` of shop failed: no such hold. The spans do not show whether the cause is this or `charge` of shop (card declined).",
        "Uncertain: `charge` of shop failed: card declined. The spans do not show whether the cause is this or `release` of shop (no such hold).",
    ];
    assert_eq!(sentences, expected);
}

#[test]
fn a_miss_or_a_retried_read_that_the_request_survived_is_no_candidate() {
    for (failed, next) in [
        ("http.response.status_code=404", "load 20-40"),
        ("rpc.status_code=NOT_FOUND", "load() 20-40"),
        ("http.method=GET", "cache 20-40 http.method=GET"),
        ("", "cache 20-40 http.request.resend_count=1"),
    ] {
        let trace = format!(
            "product@shop 0-62 ! KeyError: 'price'
               cache 5-10 {failed} !
               {next}
               render() 45-60"
        );
        assert_eq!(candidates(&trace), "product", "{failed}");
    }
}

#[test]
fn a_query_that_a_sibling_has_cancelled_is_no_candidate() {
    for message in [
        "Query was cancelled",
        "canceling statement due to user request",
        "",
    ] {
        let trace = format!(
            "order@shop 0-45 !
               charge 10-40 http.response.status_code=500 !
                 pay@payments 11-39 ! the gateway is down
               SELECT 10-41 db.response.status_code=57014 error.type=57014 ! {message}"
        );
        assert_eq!(candidates(&trace), "pay", "{message}");
    }
}

#[test]
fn redirects_are_no_retries() {
    for (status, last, storms) in [(302, "", 0), (302, "! refused", 0), (503, "", 1)] {
        let mut trace = "login@shop 0-100".to_owned();
        for hop in 0..6 {
            let (start, outcome) = (10 * hop, format!("http.status_code={status}"));
            let outcome = if hop < 5 { &outcome } else { last };
            trace += &format!("\n  GET {start}-{} ", start + 9);
            trace += &format!("url.path=/{hop} http.request.resend_count={hop} {outcome}");
        }
        let faults = analysed(&trace).faults;
        let found = faults.iter().filter(|it| it.kind.name() == "retry-storm");
        assert_eq!(found.count().min(1), storms, "{status} {last}");
    }
}

#[test]
fn work_on_another_item_is_no_further_attempt() {
    for (key, expected) in [
        ("item.id", 2),
        ("attempt", 1),
        ("thread.id", 1),
        ("busy_ns", 1),
    ] {
        let trace = format!(
            "import@shop 0-30
               process() 5-10 {key}=1 ! invalid
               process() 15-20 {key}=2 ! invalid"
        );
        assert_eq!(analysed(&trace).root_causes.len(), expected, "{key}");
    }
}

#[test]
fn spans_that_fail_by_an_attribute_are_attempts_too() {
    let trace = "
        import@shop 0-30
          GET 5-10 error=true
          GET 15-20 error=true";
    let batch = written(trace).batch();
    let groups = attempt_groups(&quorate_analysis::Graph::new(&views(&batch)));
    assert_eq!(groups, [None, Some(1), Some(1)]);
}

/// Ordinary failures, each after its true cause. The causes are model-labelled.
const ORDINARY: &str = "
payments: a fallback has succeeded before an unrelated failure
  order@shop 0-92 !
    cache 2-8 ! connection refused
    SELECT 10-30
    charge 35-90 http.status_code=500 !
      payments@pay 36-89 ! the gateway is down

backup: the fallback fails too, and the request with its message
  quote@shop 0-61 ! no rates: certificate has expired
    primary 2-30 ! connection timed out
    backup 31-60 ! tls: certificate has expired

page: a template fails after a fallback
  page@shop 0-80 ! TemplateSyntaxError: unexpected end of block
    recommend 2-20 http.status_code=503 !
    bestsellers 22-50

ship: a saga compensates two steps, and has a message of its own
  order@shop 0-100 ! the order was rolled back
    reserve 2-10
    charge 12-30
    ship 32-50 ! no carrier serves this address
    refund 52-70
    release 72-98

INSERT: a transaction is rolled back
  signup@shop 0-30 ! IntegrityError: duplicate key value violates unique constraint
    BEGIN 1-2
    INSERT 3-20 db.response.status_code=23505 ! UniqueViolation: duplicate key value violates unique constraint
    ROLLBACK 21-28

charge: the report of a failure fails
  order@shop 0-70 http.status_code=500 !
    charge 2-30 http.status_code=402 !
    release 32-40
    mail 42-68 ! mailbox is full

index: a failure cancels three siblings
  search@shop 0-44 !
    images 2-42 rpc.status_code=CANCELLED !
    text 2-40 rpc.status_code=INTERNAL !
      index@text 3-39 ! segment is corrupt
    videos 2-43 ! context canceled
      rank@videos 3-44 ! context canceled
    news 2-41 ! CancelledError

home: a request fails by itself and cancels its calls
  home@shop 0-21 ! ValueError: invalid locale
    feed 2-20 ! CancelledError
    ads 2-20 ! CancelledError

report: a hedged read is cancelled after its twin has answered
  report@shop 0-40 ! division by zero
    read 2-31 rpc.method=Get rpc.status_code=CANCELLED !
    read 20-30 rpc.method=Get

UPDATE: a retry succeeds before another failure
  order@shop 0-81 !
    reserve 2-10 http.method=POST url.path=/reserve http.status_code=503 !
    reserve 20-40 http.method=POST url.path=/reserve http.status_code=200
    UPDATE 45-80 ! deadlock detected

invoice: two retries succeed, and the answer cannot be parsed
  invoice@shop 0-62 ! JSONDecodeError: Expecting value
    rates 2-10 http.method=GET url.path=/rates http.status_code=502 !
    rates 15-25 http.method=GET url.path=/rates http.status_code=502 !
    rates 40-60 http.method=GET url.path=/rates http.status_code=200

PUT: 404 means that an object must be created
  upload@shop 0-52 !
    HEAD 2-10 http.status_code=404 !
    PUT 12-50 http.status_code=403 !

profile: 404 is the last answer before a fault of the caller
  profile@shop 0-33 ! TypeError: 'NoneType' object is not iterable
    SELECT 2-20
    avatar 22-30 http.status_code=404 !

customer: 404 fails the request, which is logged
  order@shop 0-32 ! HTTPError: 404 Client Error: Not Found for url
    customer 2-20 http.status_code=404 !
    audit 22-30

product: a miss has the words of the request's own failure
  product@shop 0-32 ! product not found
    cache 2-5 rpc.status_code=NOT_FOUND ! not found
    SELECT 6-30

basket: an optional call fails beside one that succeeds
  basket@shop 0-52 !
    ads 2-10 ! connection refused
    items 2-50

stock: two calls fail with one reason, and the first is optional
  order@shop 0-41 ! reserve: dial tcp 10.0.0.2:80: connection refused
    metrics 2-40 ! dial tcp 10.0.0.1:80: connection refused
    stock 2-30 ! dial tcp 10.0.0.2:80: connection refused

SELECT: a caller's timeout cancels a slow query
  list@shop 0-502 ! TimeoutError
    SELECT 2-501 ! CancelledError";

#[test]
fn the_true_cause_of_an_ordinary_failure_is_among_the_candidates() {
    let misses = ORDINARY.trim().split("\n\n").filter_map(|case| {
        let (title, trace) = case.split_once('\n').unwrap();
        let (cause, found) = (title.split(':').next().unwrap(), candidates(trace));
        (!found.split(" or ").any(|name| name == cause)).then(|| format!("{title}: {found}"))
    });
    assert_eq!(Vec::from_iter(misses), [""; 0]);
}
