//! Metrics count an acknowledged span in every state in which it waits for its trace, and are right or refused.

use std::fs;
use std::ops::Range;

use opentelemetry_proto::tonic::trace::v1::Span;
use quorate_trace_store::{EmbeddedStore, TraceStore};
use serde_json::{Value, json};

use crate::support::{Running, start, trace, until};

const PATIENT: &str = "deadline = \"1h\"";

/// A span whose parent never arrives.
fn orphan(id: u128) -> Span {
    Span {
        span_id: vec![3; 8],
        parent_span_id: vec![2; 8],
        ..trace(id, 0)
    }
}

fn count(collector: &Running) -> f64 {
    let path =
        "/tempo/api/metrics/query?start=1699999999&end=1700000009&q=%7B%7D%7Ccount_over_time()";
    let answer: serde_json::Value = serde_json::from_str(&collector.get(path).1).unwrap();
    assert!(answer["message"].is_null(), "{answer}");
    answer["series"][0]["value"].as_f64().unwrap_or(0.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_spans_and_spans_from_before_a_restart_are_counted_once_and_found() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), PATIENT).await;
    collector.send(vec![trace(1, 0), orphan(2)]).await;
    until("the first trace is stored", || collector.has(1)).await;
    assert_eq!(count(&collector), 2.0);
    collector.send(vec![trace(1, 0), orphan(1)]).await;
    assert_eq!(count(&collector), 3.0);
    collector.collector.stop().await.unwrap();

    // The stopped collector may still hold the lock of its directory. Its log has all three spans.
    let copy = tempfile::tempdir().unwrap();
    let mut cp = std::process::Command::new("cp");
    cp.arg("-R").arg(dir.path().join("log")).arg(copy.path());
    assert!(cp.status().unwrap().success());
    let collector = start(copy.path(), PATIENT).await;
    until("the log is recovered", || collector.get("/readyz").0 == 200).await;
    assert_eq!(count(&collector), 3.0);
    let found = collector.get("/api/quorate/search").1;
    assert_eq!(found.matches("\"traceId\"").count(), 2, "{found}");
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partial_answers_for_grafana_are_errors() {
    let dir = tempfile::tempdir().unwrap();
    let store = EmbeddedStore::open(&dir.path().join("store")).unwrap();
    store.set_unnamed_loss(true).unwrap();
    drop(store);
    let collector = start(dir.path(), "").await;
    let metrics = "q=%7B%7D%7Crate()";
    for (path, status) in [
        (format!("/tempo/api/metrics/query?{metrics}"), 503),
        (format!("/tempo/api/metrics/query_range?{metrics}"), 503),
        ("/tempo/api/search?q=%7B%7D".to_owned(), 503),
        ("/api/traces?service=shop".to_owned(), 503),
        ("/api/quorate/search".to_owned(), 200),
    ] {
        let answer = collector.get(&path);
        assert!(
            answer.0 == status && answer.1.contains("damaged"),
            "{path}: {answer:?}"
        );
    }
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operations_have_a_rate() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), "").await;
    collector.send(vec![trace(1, 0)]).await;
    let operations = || collector.get("/api/quorate/operations").1;
    until("the span is counted", || operations().contains("calls")).await;
    let answer: serde_json::Value = serde_json::from_str(&operations()).unwrap();
    let rate = answer["operations"][0]["perSecond"].as_f64();
    assert!(rate.is_some_and(|it| it > 0.0 && it <= 1.0), "{answer}");
    collector.collector.stop().await.unwrap();
}

const GRAPH: &str = "service-graph.json";

/// Sends one side of a call in each of these traces, and waits until they are stored. `web` calls `cart` by its address.
async fn send_calls(collector: &Running, service: &str, traces: Range<u128>) {
    let text = |key, value| json!([{"key": key, "value": {"stringValue": value}}]);
    let span = |trace| {
        let mut span = json!({
            "traceId": format!("{trace:032x}"), "spanId": format!("{:016x}", 1), "name": service, "kind": 3,
            "startTimeUnixNano": 1_700_000_000_000_000_000_u64, "endTimeUnixNano": 1_700_000_000_001_000_000_u64,
            "attributes": text("server.address", "10.1.2.3"),
        });
        if service == "cart" {
            span["parentSpanId"] = span["spanId"].take();
            span["spanId"] = json!(format!("{:016x}", 2));
            span["kind"] = json!(2);
        }
        span
    };
    let request = json!({"resourceSpans": [{
        "resource": {"attributes": text("service.name", service)},
        "scopeSpans": [{"spans": Vec::from_iter(traces.clone().map(span))}],
    }]});
    until("the log is recovered", || collector.get("/readyz").0 == 200).await;
    assert_eq!(collector.post_json(&request.to_string()), 200);
    for trace in traces {
        until("the trace is stored", || collector.has(trace)).await;
    }
}

/// The calls of each edge, and whether the answer claims to be complete.
fn graph(collector: &Running) -> (Vec<u64>, bool) {
    assert_eq!(collector.get("/api/dependencies").0, 200);
    let answer: Value =
        serde_json::from_str(&collector.get("/api/quorate/service-graph").1).unwrap();
    let edges = answer["edges"].as_array().unwrap().iter();
    let calls = edges.map(|edge| edge["calls"].as_u64().unwrap());
    (calls.collect(), answer["complete"] != false)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_graph_reports_a_possible_loss_only_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(GRAPH);
    let collector = start(dir.path(), "").await;
    send_calls(&collector, "web", 1..301).await;
    let saved = || fs::read_to_string(&file).unwrap_or_default();
    until("the calls are saved", || saved().contains("\"calls\":300")).await;
    let while_running = saved();
    collector.collector.stop().await.unwrap();
    for (text, expected) in [
        (Some(saved()), (vec![300], true)),
        (Some(while_running), (vec![300], false)),
        (None, (vec![256], false)),
    ] {
        text.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text))
            .unwrap();
        let collector = start(dir.path(), "").await;
        assert_eq!(graph(&collector), expected);
        collector.collector.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_a_crash_lost_are_not_withdrawn_from_later_ones() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), "").await;
    send_calls(&collector, "web", 1..4).await;
    collector.collector.stop().await.unwrap();
    fs::write(
        dir.path().join(GRAPH),
        r#"{"edges":[],"loss":{"noticed":null}}"#,
    )
    .unwrap();
    let collector = start(dir.path(), "").await;
    send_calls(&collector, "cart", 1..4).await;
    until("the callees are counted", || graph(&collector).0 == [3]).await;
    send_calls(&collector, "web", 4..6).await;
    // The sealers finish before the stop does.
    collector.collector.stop().await.unwrap();
    let collector = start(dir.path(), "").await;
    assert_eq!(graph(&collector), (vec![2, 3], false));
    collector.collector.stop().await.unwrap();
}
