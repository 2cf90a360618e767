//! The baseline of an operation, and the verdict on slow spans.

use quorate_analysis::{Graph, History, Patterns, Severity, analyse, detect, keep_verdict};
use quorate_trace::wire::{Batch, Span, SpanKind};

use crate::kit::{MS, Trace, id, views};

const MINUTE_MS: u64 = 60_000;

/// Spans of one operation, from `start_ms` on and `step_ms` apart.
fn spans(count: u64, start_ms: u64, step_ms: u64, duration_ms: u64) -> Batch {
    let mut trace = Trace::new(1);
    for number in 1..=count {
        let start = start_ms + number * step_ms;
        let id = (start_ms + number, 0);
        trace.span(
            "shop",
            id,
            SpanKind::Server,
            "GET /",
            (start, start + duration_ms),
        );
    }
    trace.batch()
}

/// Counts and then judges each span, as the collector does. Returns the number of slow ones.
fn seal(history: &mut History, batch: &Batch) -> usize {
    let is_slow = |span: &Span<'_>| {
        history.observe(span);
        history.judge(span, &Patterns::default().history).is_some()
    };
    batch.spans().filter(is_slow).count()
}

#[test]
fn an_incident_does_not_move_the_baseline() {
    let mut history = History::default();
    assert_eq!(seal(&mut history, &spans(1_000, 0, 1, 20)), 0);
    assert_eq!(seal(&mut history, &spans(50, 1_000, 1, 2_000)), 50);
    // Twenty minutes, with twenty times as many spans as there were before.
    assert_eq!(seal(&mut history, &spans(20_000, 2_000, 60, 2_000)), 20_000);
}

#[test]
fn a_lasting_change_becomes_usual_after_an_hour() {
    let mut history = History::default();
    seal(&mut history, &spans(3_000, 0, 1, 20));
    assert_eq!(
        seal(&mut history, &spans(55 * 60, MINUTE_MS, 1_000, 200)),
        55 * 60
    );
    seal(&mut history, &spans(20 * 60, 56 * MINUTE_MS, 1_000, 200));
    assert_eq!(seal(&mut history, &spans(100, 80 * MINUTE_MS, 1, 200)), 0);
}

#[test]
fn a_host_with_a_wrong_clock_does_not_age_the_baseline() {
    let mut history = History::default();
    seal(&mut history, &spans(3_000, 0, 1, 20));
    let (right, wrong) = (spans(4, 5_000, 1, 200), spans(1, 600 * MINUTE_MS, 1, 200));
    let slow = (0..1_000).map(|_| seal(&mut history, &right) + seal(&mut history, &wrong));
    assert_eq!(slow.sum::<usize>(), 5_000);
}

#[test]
fn the_baseline_survives_a_restart_during_an_incident() {
    let mut history = History::default();
    seal(&mut history, &spans(1_000, 0, 1, 20));
    seal(&mut history, &spans(500, 1_000, 1, 2_000));
    let mut history: History =
        serde_json::from_str(&serde_json::to_string(&history).unwrap()).unwrap();
    assert_eq!(seal(&mut history, &spans(500, 2_000, 1, 2_000)), 500);
}

#[test]
fn a_history_of_release_0_2_is_a_baseline() {
    // 1 000 spans in the bucket of 20 ms.
    let counts = [vec![0; 57], vec![1_000]].concat();
    let operation = serde_json::json!({"service": "shop", "name": "GET /", "kind": 2});
    let saved = serde_json::json!({"max": 8192, "others": [], "operations": [[operation, counts]]});
    let mut history: History = serde_json::from_value(saved).unwrap();
    assert_eq!(seal(&mut history, &spans(500, 0, 1, 2_000)), 500);
    assert_eq!(seal(&mut history, &spans(10, 1_000, 1, 25)), 0);
    assert_eq!(seal(&mut history, &one_span("live", 2_000)), 1);
}

fn one_span(namespace: &str, duration_ms: u64) -> Batch {
    let mut trace = Trace::new(1);
    trace.span("shop", (1, 0), SpanKind::Server, "GET /", (0, duration_ms));
    trace.batch_in(namespace)
}

#[test]
fn each_namespace_has_its_own_baseline() {
    let mut history = History::default();
    let (live, staging) = (one_span("live", 20), one_span("staging", 2_000));
    let slow = (0..200).map(|_| seal(&mut history, &live) + seal(&mut history, &staging));
    assert_eq!(slow.sum::<usize>(), 0);
    assert_eq!(seal(&mut history, &one_span("live", 2_000)), 1);
}

#[test]
fn a_service_with_many_names_leaves_room_for_later_services() {
    let (mut history, mut noisy) = (History::new(100), Trace::new(1));
    for number in 1..=200 {
        noisy.span(
            "noisy",
            (number, 0),
            SpanKind::Server,
            &format!("GET /{number}"),
            (0, 5_000),
        );
    }
    seal(&mut history, &noisy.batch());
    let first = one_span("", 60_000);
    let rule = Patterns::default().history;
    let verdict = history.judge(&views(&first)[0], &rule);
    assert_eq!(verdict, None, "the other service's spans are no baseline");
    seal(&mut history, &spans(200, 0, 1, 20));
    assert_eq!(seal(&mut history, &one_span("", 2_000)), 1);
}

#[test]
fn an_incident_anywhere_in_a_recording_is_left_out_of_its_baseline() {
    for (count, start_ms) in [(11, 50_000), (300, 0), (300, 50_000), (300, 200_000)] {
        let (normal, incident) = (
            spans(1_000, 10_000, 100, 20),
            spans(count, start_ms, 1, 2_000),
        );
        let (normal, incident) = (views(&normal), views(&incident));
        let history = History::of_recording([&normal[..], &incident[..]]);
        let slow = |spans: &[Span<'_>]| {
            let slow = spans
                .iter()
                .filter_map(|span| history.judge(span, &Patterns::default().history));
            slow.count() as u64
        };
        assert_eq!((slow(&normal), slow(&incident)), (0, count), "{start_ms}");
    }
}

/// A request of 400 ms beside its calls, which usually take 10 ms each.
fn request(calls: u64, call_ms: u64) -> Batch {
    let mut trace = Trace::new(1);
    trace.span(
        "shop",
        (1, 0),
        SpanKind::Server,
        "GET /",
        (0, 400 + calls * call_ms),
    );
    for call in 0..calls {
        let times = (call * call_ms, (call + 1) * call_ms);
        trace.call(("shop", "stock"), (2 + 2 * call, 1), "Get", times);
    }
    trace.batch()
}

fn history_of_requests() -> History {
    let (mut history, batch) = (History::default(), request(1, 10));
    (0..200).for_each(|_| _ = seal(&mut history, &batch));
    history
}

#[test]
fn slow_spans_have_a_cause_only_if_they_delay_the_request() {
    let history = history_of_requests();
    let analysed = |batch: &Batch| analyse(&views(batch), &Patterns::default(), &history);
    let one = analysed(&request(1, 100));
    assert_eq!(
        (one.faults.len(), one.faults[0].severity),
        (2, Severity::Info)
    );
    assert_eq!(one.root_causes, []);
    for calls in [5, 20] {
        let many = analysed(&request(calls, 100));
        assert_eq!(many.faults[0].severity, Severity::Warning);
        assert_eq!(many.root_causes[0].service, "stock", "{calls}");
    }
}

#[test]
fn a_stored_verdict_is_kept_whatever_the_history_says() {
    let batch = request(1, 2_000);
    let spans = views(&batch);
    let (graph, patterns) = (Graph::new(&spans), Patterns::default());
    let sealed = detect(&graph, &patterns, &history_of_requests());
    assert_eq!(
        sealed.iter().map(|fault| fault.span_id).collect::<Vec<_>>(),
        [1, 2, 3].map(id)
    );
    let stored = || {
        sealed
            .iter()
            .map(|fault| (fault.kind.name(), fault.severity, fault.message.as_str()))
    };

    let mut same = sealed.clone();
    keep_verdict(&graph, &mut same, stored(), true);
    assert_eq!(same, sealed);

    let mut forgotten = detect(&graph, &patterns, &History::default());
    keep_verdict(&graph, &mut forgotten, stored(), true);
    for (recalled, sealed) in forgotten.iter().zip(&sealed) {
        assert_eq!(
            (recalled.span, &recalled.message),
            (sealed.span, &sealed.message)
        );
    }
    let evidence = serde_json::to_value(forgotten[1].evidence).unwrap();
    let p99_ns = evidence["unusualLatency"]["p99Ns"].as_u64().unwrap();
    assert!(p99_ns.abs_diff(10 * MS) < MS, "{p99_ns}");

    let mut found_later = sealed.clone();
    keep_verdict(&graph, &mut found_later, [], true);
    assert_eq!(found_later, []);
}
