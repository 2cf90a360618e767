//! Counts of sampled spans, the limits for each service, and merged snapshots.

use serde_json::Value;

use super::nodes::{child_of, client, edges, graph_of, scan, span};
use super::*;

fn metrics_of(spans: &[Value]) -> SpanMetrics {
    let metrics = SpanMetrics::default();
    metrics.observe(&scan(spans).spans().collect::<Vec<_>>());
    metrics
}

fn sampled(threshold: &str, more: Value) -> Value {
    let mut more = more;
    more["traceState"] = format!("ot=th:{threshold}").into();
    more
}

#[test]
fn sampled_spans_count_with_their_adjusted_count() {
    let failed = span(
        "shop",
        (1, 1),
        2,
        json!({}),
        sampled("c", json!({"status": {"code": 2}})),
    );
    let slow = span(
        "shop",
        (1, 1),
        2,
        json!({}),
        json!({"endTimeUnixNano": 1_000_000_000}),
    );
    let metrics = metrics_of(&[vec![failed; 20], vec![slow; 30]].concat());
    let report = metrics.report();
    assert_eq!((report[0].calls, report[0].errors), (110, 80));
    assert!(
        report[0].p50_ms < 2.0,
        "80 of 110 spans are fast: {report:?}"
    );
    let text = metrics.prometheus();
    assert!(text.contains("STATUS_CODE_ERROR\"} 80\n") && text.contains("le=\"+Inf\"} 110\n"));

    // Each of these spans represents one and a third.
    let three_in_four = span("shop", (1, 1), 2, json!({}), sampled("4", json!({})));
    assert_eq!(metrics_of(&vec![three_in_four; 30]).report()[0].calls, 40);
}

#[test]
fn a_sampled_call_counts_with_the_lower_probability_of_its_sides() {
    let graph = graph_of(&[&[
        span("web", (1, 1), 3, json!({}), sampled("8", json!({}))),
        span("cart", (1, 2), 2, json!({}), sampled("c", child_of(1))),
        span(
            "cart",
            (1, 3),
            3,
            json!({"db.system": "redis"}),
            sampled("e", child_of(2)),
        ),
    ]]);
    assert_eq!(edges(&graph), ["cart -> redis: 8", "web -> cart: 4"]);
    assert_eq!(graph.links(0, 0)[1].call_count, 4);
}

#[test]
fn noisy_services_do_not_take_the_metrics_of_a_later_service() {
    let (metrics, graph) = (SpanMetrics::new(1000), ServiceGraph::new(1000));
    let observe = |service: &str, names: u64| {
        let call = |at| {
            let host = json!({"server.address": format!("{service}-{at}")});
            span(
                service,
                (1, at),
                3,
                host,
                json!({"name": format!("GET /{at}")}),
            )
        };
        let batch = scan(&Vec::from_iter((1..=names).map(call)));
        let spans: Vec<_> = batch.spans().collect();
        metrics.observe(&spans);
        graph.observe(&spans, 0);
    };
    observe("front", 1100);
    observe("back", 1100);
    observe("payments", 50);
    let report = metrics.report();
    let of = |service| report.iter().filter(move |row| row.service == service);
    assert_eq!([of("front").count(), of("payments").count()], [201, 50]);
    assert_eq!(of("front").map(|row| row.calls).sum::<u64>(), 1100);
    let edges = edges(&graph);
    assert!(edges.contains(&"front -> (other): 900".to_owned()));
    assert!(edges.contains(&"payments -> payments-50: 1".to_owned()));
    for answer in [metrics.snapshot().to_json(), graph.saved().to_json()] {
        let warning = answer["warnings"][0].as_str().unwrap();
        assert!(warning.contains(" of back, front are counted"), "{warning}");
    }
}

#[test]
fn merged_snapshots_equal_one_collector_that_saw_everything() {
    let redis = |service, address: &str| {
        client(
            service,
            json!({"db.system": "redis", "server.address": address}),
        )
    };
    let slow = span(
        "a",
        (1, 1),
        3,
        json!({"peer.service": "b"}),
        json!({"endTimeUnixNano": 90_000_000}),
    );
    let all = [
        redis("a", "one"),
        slow.clone(),
        redis("b", "two"),
        redis("a", "one"),
        slow,
    ];
    let graph = |spans: &[Value]| graph_of(&Vec::from_iter(spans.chunks(1)));
    let (mut operations, mut calls) =
        (SpanMetricsSnapshot::default(), SavedServiceGraph::default());
    for part in all.chunks(2).rev() {
        operations.merge(serde_json::from_value(json!(metrics_of(part).snapshot())).unwrap());
        calls.merge(serde_json::from_value(json!(graph(part).saved())).unwrap());
    }
    assert_eq!(operations.to_json(), metrics_of(&all).snapshot().to_json());
    assert_eq!(calls.to_json(), graph(&all).saved().to_json());
    assert_eq!(calls.links(0, 0), graph(&all).links(0, 0));
    assert_eq!(calls.report().nodes.len(), 4);
}

#[test]
fn the_rate_of_a_cluster_is_the_sum_of_the_rates_of_its_nodes() {
    let node = |spans: usize| metrics_of(&vec![client("a", json!({})); spans]).snapshot();
    let over = std::time::Duration::from_secs;
    let mut all = node(100).with_rates(over(100));
    let restarted = json!(node(4).with_rates(over(2)));
    all.merge(serde_json::from_value(restarted).unwrap());
    assert_eq!(all.to_json()["operations"][0]["perSecond"], 3.0);
    // A node of release 0.9 does not say for how long it has counted.
    all.merge(node(1));
    assert_eq!(all.to_json()["operations"][0]["perSecond"], Value::Null);
}
