//! Calls whose spans are sealed in several revisions, by one collector or by several.

use proptest::prelude::*;
use serde_json::Value;

use super::nodes::{child_of, edges, graph_of, scan, span};
use super::*;

fn caller(callee: Value) -> Value {
    span("web", (1, 1), 3, callee, json!({}))
}

fn by_address() -> Value {
    caller(json!({"server.address": "10.1.2.3"}))
}

fn callee() -> Value {
    span("cart", (1, 2), 2, json!({}), child_of(1))
}

fn amend(graph: &ServiceGraph, new: &[Value], earlier: &[Value], now_ns: u64) {
    let (new, earlier) = (scan(new), scan(earlier));
    let (new, earlier) = (Vec::from_iter(new.spans()), Vec::from_iter(earlier.spans()));
    graph.observe_amended(&new, &earlier, now_ns);
}

/// The sum of several graphs, each of which has gone through its file or through the network.
fn sum(graphs: &[&ServiceGraph]) -> ServiceGraph {
    let mut all = SavedServiceGraph::default();
    for graph in graphs {
        all.merge(serde_json::from_value(json!(graph.saved())).unwrap());
    }
    let graph = ServiceGraph::default();
    graph.restore(all);
    graph
}

fn scrape(graph: &ServiceGraph) -> Vec<(String, f64)> {
    let text = graph.prometheus();
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.filter_map(|line| line.rsplit_once(' '));
    Vec::from_iter(samples.map(|(name, value)| (name.to_owned(), value.parse().unwrap())))
}

fn total(samples: &[(String, f64)]) -> f64 {
    let calls = samples.iter().filter(|it| it.0.contains("request_total"));
    calls.map(|(_, value)| value).sum()
}

#[test]
fn a_late_callee_takes_over_the_call_to_its_address() {
    for named in [
        json!({"server.address": "10.1.2.3"}),
        json!({"peer.service": "the-cart"}),
        json!({"db.system": "mysql"}),
    ] {
        let first = [caller(named)];
        let (graph, whole) = (graph_of(&[&first]), [first[0].clone(), callee()]);
        amend(&graph, &[callee()], &first, HOUR_NS);
        let whole = graph_of(&[&whole]);
        assert_eq!(graph.report(), whole.report());
        assert_eq!(graph.links(0, u64::MAX), whole.links(0, u64::MAX));
        assert_eq!(graph.prometheus(), whole.prometheus());
        graph.expire(0, std::time::Duration::from_secs(3600));
        assert_eq!(graph.edges_count(), 1);
    }
}

#[test]
fn another_node_withdraws_a_call_even_from_the_overflow() {
    let full = ServiceGraph::new(0);
    full.observe(&Vec::from_iter(scan(&[by_address()]).spans()), 0);
    for first in [graph_of(&[&[by_address()]]), full, ServiceGraph::default()] {
        let second = ServiceGraph::default();
        amend(&second, &[callee()], &[by_address()], 0);
        assert_eq!(edges(&sum(&[&first, &second])), ["web -> cart: 1"]);
        assert_eq!(total(&scrape(&second)), 0.0);
    }
}

#[test]
fn a_scraped_call_still_gets_its_late_failure() {
    let first = [caller(json!({"peer.service": "cart"}))];
    let graph = graph_of(&[&first]);
    scrape(&graph);
    let mut failed = child_of(1);
    failed["status"] = json!({"code": 2});
    amend(
        &graph,
        &[span("cart", (1, 2), 2, json!({}), failed)],
        &first,
        0,
    );
    let text = graph.prometheus();
    for name in ["request_total", "failed_total"] {
        let line = format!("{name}{{client=\"web\",server=\"cart\"}} 1\n");
        assert!(text.contains(&line), "{text}");
    }
    assert_eq!(calls(&graph), [("web".into(), "cart".into(), 1, 1)]);
}

#[test]
fn tail_sampling_does_not_multiply_a_late_call() {
    let graph = graph_of(&[&[by_address()]]);
    let mut stored = by_address();
    stored["scopeSpans"][0]["spans"][0]["traceState"] = "ot=th:c".into();
    amend(&graph, &[callee()], &[stored], 0);
    assert_eq!(edges(&graph), ["web -> cart: 1"]);
}

/// Four calls: through two layers of a client, to a database, and two consumers of one message.
fn checkout() -> Vec<Value> {
    let host = || json!({"server.address": "10.1.2.3"});
    let jobs = || json!({"messaging.system": "kafka", "messaging.destination.name": "jobs"});
    let failed = json!({"parentSpanId": format!("{:016x}", 4), "status": {"code": 2}, "endTimeUnixNano": 9_000_000});
    vec![
        span("web", (1, 1), 2, json!({}), json!({})),
        span("web", (1, 2), 3, host(), child_of(1)),
        span("web", (1, 3), 1, json!({}), child_of(2)),
        span("web", (1, 4), 3, host(), child_of(3)),
        span("cart", (1, 5), 2, json!({}), failed),
        span(
            "cart",
            (1, 6),
            3,
            json!({"db.system": "mysql"}),
            child_of(5),
        ),
        span("cart", (1, 7), 4, jobs(), child_of(5)),
        span("mail", (1, 8), 5, jobs(), child_of(7)),
        span("audit", (1, 9), 5, jobs(), child_of(7)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_graph_does_not_depend_on_how_a_trace_was_divided(
        spans in Just(checkout()).prop_shuffle(),
        // For each span: the node that seals it, and whether a scrape follows.
        steps in proptest::collection::vec((0..2usize, any::<bool>()), 9),
    ) {
        let (nodes, alone) = ([(); 2].map(|()| ServiceGraph::default()), ServiceGraph::default());
        let mut scraped = Vec::new();
        for (at, (node, is_scraped)) in steps.into_iter().enumerate() {
            amend(&nodes[node], &spans[at..=at], &spans[..at], 0);
            amend(&alone, &spans[at..=at], &spans[..at], 0);
            let whole = graph_of(&[&spans[..=at]]);
            prop_assert_eq!(calls(&alone), calls(&whole));
            prop_assert_eq!(calls(&sum(&[&nodes[0], &nodes[1]])), calls(&whole));
            if is_scraped {
                let now = scrape(&alone);
                for (name, before) in &scraped {
                    prop_assert!(now.iter().any(|it| it.0 == *name && it.1 >= *before), "{name} has fallen");
                }
                scraped = now;
            }
        }
        // Without span 3, the two layers of the client look like two calls, which a counter cannot take back.
        let at = |id: usize| spans.iter().position(|span| *span == checkout()[id - 1]);
        if at(3) < at(2).max(at(4)) {
            prop_assert_eq!(total(&scrape(&alone)), 4.0);
        }
    }
}

#[test]
fn percentiles_lie_within_the_durations_after_a_restart_too() {
    let slow = span(
        "web",
        (1, 1),
        3,
        json!({"db.system": "mysql"}),
        json!({"endTimeUnixNano": 136_000_000}),
    );
    let edge = &sum(&[&graph_of(&[&[slow]])]).report().edges[0];
    assert_eq!([edge.p50_ms, edge.p95_ms, edge.p99_ms], [135.0; 3]);
}

#[test]
fn internal_children_do_not_hide_a_call_and_nested_clients_are_one_call() {
    let host = json!({"server.address": "10.1.2.3"});
    let mut spans = vec![by_address()];
    for (id, kind, attributes) in [(2, 1, json!({})), (3, 0, json!({})), (4, 3, host)] {
        spans.push(span("web", (1, id), kind, attributes, child_of(id - 1)));
        assert_eq!(edges(&graph_of(&[&spans])), ["web -> 10.1.2.3: 1"]);
    }
    spans[3] = span("cart", (1, 4), 2, json!({}), child_of(3));
    assert_eq!(edges(&graph_of(&[&spans])), ["web -> cart: 1"]);
}
