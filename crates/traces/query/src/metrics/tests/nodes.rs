//! Which things are one node of the service graph, and which are several.

use serde_json::Value;

use super::*;

/// A span of one millisecond. Keys of `attributes` that begin with `resource.` go to its resource.
pub(super) fn span(
    service: &str,
    ids: (u64, u64),
    kind: u8,
    attributes: Value,
    more: Value,
) -> Value {
    let (mut own, mut resource) = (json!({}), json!({"service.name": service}));
    for (key, value) in attributes.as_object().unwrap() {
        match key.strip_prefix("resource.") {
            Some(key) => resource[key] = value.clone(),
            None => own[key] = value.clone(),
        }
    }
    let list = |map: Value| -> Vec<Value> {
        let pair = |(key, value): (&String, &Value)| match value {
            Value::Number(_) => json!({"key": key, "value": {"intValue": value}}),
            _ => json!({"key": key, "value": {"stringValue": value}}),
        };
        map.as_object().unwrap().iter().map(pair).collect()
    };
    let mut span = json!({
        "traceId": format!("{:032x}", ids.0), "spanId": format!("{:016x}", ids.1), "name": "work", "kind": kind,
        "startTimeUnixNano": 1_000_000, "endTimeUnixNano": 2_000_000, "attributes": list(own),
    });
    for (key, value) in more.as_object().unwrap() {
        span[key] = value.clone();
    }
    json!({"resource": {"attributes": list(resource)}, "scopeSpans": [{"spans": [span]}]})
}

pub(super) fn scan(spans: &[Value]) -> Batch {
    let message = json!({ "resourceSpans": spans }).to_string();
    Batch::scan(
        otlp_from_json(message.as_bytes()).unwrap(),
        &Default::default(),
    )
    .unwrap()
}

pub(super) fn graph_of(traces: &[&[Value]]) -> ServiceGraph {
    let graph = ServiceGraph::default();
    for spans in traces {
        graph.observe(&scan(spans).spans().collect::<Vec<_>>(), 0);
    }
    graph
}

pub(super) fn edges(graph: &ServiceGraph) -> Vec<String> {
    let calls = calls(graph).into_iter();
    let edge = |(caller, callee, calls, _)| format!("{caller} -> {callee}: {calls}");
    calls.map(edge).collect()
}

pub(super) fn client(service: &str, attributes: Value) -> Value {
    span(service, (1, 1), 3, attributes, json!({}))
}

pub(super) fn child_of(parent: u64) -> Value {
    json!({"parentSpanId": format!("{parent:016x}")})
}

fn links(to: &[(u64, u64)]) -> Value {
    let link = |(trace, span): &(u64, u64)| json!({"traceId": format!("{trace:032x}"), "spanId": format!("{span:016x}")});
    json!({"links": to.iter().map(link).collect::<Vec<_>>()})
}

fn database(service: &str, system: &str, name: &str, address: &str) -> Value {
    let attributes =
        json!({"db.system.name": system, "db.namespace": name, "server.address": address});
    client(service, attributes)
}

#[test]
fn databases_are_distinguished_from_services_and_by_server() {
    let graph = graph_of(&[
        &[database("stock", "postgresql", "stock", "pg1")],
        &[database("cart", "redis", "0", "carts")],
        &[database("auth", "redis", "0", "sessions")],
        &[database("a", "mysql", "users", "eu")],
        &[database("a", "mysql", "users", "us")],
        &[database("a", "mongodb", "users", "eu")],
    ]);
    let expected = [
        "a -> users (mongodb): 1",
        "a -> users (mysql at eu): 1",
        "a -> users (mysql at us): 1",
        "auth -> 0 (redis at sessions): 1",
        "cart -> 0 (redis at carts): 1",
        "stock -> stock (postgresql): 1",
    ];
    assert_eq!(edges(&graph), expected);
    let nodes = graph.report().nodes;
    let stock = nodes
        .iter()
        .filter(|node| node.service.starts_with("stock"));
    assert_eq!(
        Vec::from_iter(stock.map(|node| node.kind)),
        ["service", "database"]
    );
    assert_eq!(graph.links(0, 0)[5].child, "stock (postgresql)");
    assert!(
        graph
            .prometheus()
            .contains("{client=\"stock\",server=\"stock (postgresql)\"} 1\n")
    );
}

#[test]
fn one_database_is_one_node_under_old_and_new_conventions() {
    let old = json!({"db.system": "redis", "db.redis.database_index": 0, "net.peer.name": "carts", "net.peer.port": 6379});
    let graph = graph_of(&[
        &[database("a", "redis", "0", "carts")],
        &[client("a", old)],
        &[client("a", json!({"db.name": "0"}))],
    ]);
    assert_eq!(edges(&graph), ["a -> 0 (redis at carts): 3"]);
}

#[test]
fn hosts_are_distinguished_by_port_and_loopback_by_caller() {
    let host = |service, address: &str, port: u16| {
        [client(
            service,
            json!({"server.address": address, "server.port": port}),
        )]
    };
    let graph = graph_of(&[
        &host("a", "gateway", 8080),
        &host("a", "gateway", 9090),
        &host("a", "localhost", 3500),
        &host("b", "localhost", 3500),
        // The span of this call's server is missing.
        &host("a", "b", 8080),
    ]);
    let expected = [
        "a -> b: 1",
        "a -> gateway:8080: 1",
        "a -> gateway:9090: 1",
        "a -> localhost:3500 of a: 1",
        "b -> localhost:3500 of b: 1",
    ];
    assert_eq!(edges(&graph), expected);
}

#[test]
fn services_are_distinguished_by_namespace() {
    let within = |namespace: &str| json!({"resource.service.namespace": namespace});
    let spans = [
        span("api", (1, 1), 3, within("shop"), json!({})),
        span("api", (1, 2), 2, within("bank"), child_of(1)),
        span("ledger", (1, 3), 2, within("bank"), child_of(2)),
    ];
    let graph = graph_of(&[&spans, &[client("cron", json!({"peer.service": "ledger"}))]]);
    let expected = [
        "bank/api -> ledger: 1",
        "cron -> ledger: 1",
        "shop/api -> bank/api: 1",
    ];
    assert_eq!(edges(&graph), expected);
    let node = &graph.saved().to_json()["nodes"][0];
    assert_eq!([&node["namespace"], &node["name"]], ["bank", "api"]);

    let metrics = SpanMetrics::default();
    let twins = [within("shop"), within("bank")].map(|namespace| client("api", namespace));
    metrics.observe(&scan(&twins).spans().collect::<Vec<_>>());
    assert_eq!(
        metrics.snapshot().to_json()["operations"][1]["namespace"],
        "shop"
    );
    let series = "service_namespace=\"bank\",status_code=\"STATUS_CODE_UNSET\"} 1\n";
    assert!(metrics.prometheus().contains(series));
}

fn jobs(operation: &str) -> Value {
    json!({"messaging.system": "kafka", "messaging.destination.name": "jobs", "messaging.operation.type": operation})
}

#[test]
fn a_linked_consumer_receives_each_message_once_from_its_queue() {
    let sent = |trace| [span("orders", (trace, trace), 4, jobs("send"), json!({}))];
    let mut process = links(&[(1, 1)]);
    process["parentSpanId"] = child_of(7)["parentSpanId"].clone();
    let batch = [
        span(
            "worker",
            (9, 7),
            5,
            jobs("receive"),
            links(&[(1, 1), (2, 2)]),
        ),
        span("worker", (9, 8), 5, jobs("process"), process),
        span("worker", (9, 9), 3, jobs("settle"), child_of(7)),
    ];
    let polled = [span(
        "poller",
        (10, 1),
        3,
        jobs("receive"),
        links(&[(1, 1)]),
    )];
    let unlinked = [span("audit", (11, 1), 5, jobs("process"), json!({}))];
    let graph = graph_of(&[&sent(1), &sent(2), &batch, &polled, &unlinked]);
    let expected = [
        "jobs -> audit: 1",
        "jobs -> poller: 1",
        "jobs -> worker: 2",
        "orders -> jobs: 2",
    ];
    assert_eq!(edges(&graph), expected);

    let late = scan(&[span("worker", (9, 10), 1, json!({}), child_of(8))]);
    let (late, batch) = (Vec::from_iter(late.spans()), scan(&batch));
    graph.observe_amended(&late, &batch.spans().collect::<Vec<_>>(), 0);
    assert_eq!(edges(&graph), expected);
}

#[test]
fn a_consumer_that_is_both_child_and_linked_counts_once() {
    let mut both = links(&[(1, 1)]);
    both["parentSpanId"] = child_of(1)["parentSpanId"].clone();
    let graph = graph_of(&[&[
        span("orders", (1, 1), 4, jobs("send"), json!({})),
        span("worker", (1, 2), 5, jobs("process"), both),
    ]]);
    assert_eq!(edges(&graph), ["orders -> worker: 1"]);
}

#[test]
fn a_link_without_a_queue_finds_its_producer_in_any_order() {
    let producer = span("orders", (1, 1), 4, json!({}), json!({}));
    let consumer = |trace| span("worker", (trace, 2), 5, json!({}), links(&[(1, 1)]));
    let (together, producer, consumer) =
        ([producer.clone(), consumer(1)], [producer], [consumer(2)]);
    for traces in [
        &[&producer[..], &consumer][..],
        &[&consumer, &producer],
        &[&together],
    ] {
        assert_eq!(edges(&graph_of(traces)), ["orders -> worker: 1"]);
    }
}

#[test]
fn a_graph_saved_by_release_0_2_joins_the_qualified_nodes() {
    let histogram = json!({"sum_ns": 5, "counts": [5]});
    let saved = json!({"edges": [{
        "caller": "cart", "callee": "carts", "peer": "database", "calls": 5, "errors": 0,
        "durations": histogram, "served": histogram, "hours": [[0, 5]],
    }]});
    let graph = ServiceGraph::default();
    graph.restore(serde_json::from_value(saved.clone()).unwrap());
    let mut again = json!(graph.saved());
    again["edges"][0].as_object_mut().unwrap().remove("nodes");
    for side in ["durations", "served"] {
        let histogram = again["edges"][0][side].as_object_mut().unwrap();
        histogram.remove("bounds_ns");
    }
    assert_eq!(again, saved);
    let call = scan(&[database("cart", "mysql", "carts", "db1")]);
    graph.observe(&call.spans().collect::<Vec<_>>(), 0);
    assert_eq!(edges(&graph), ["cart -> carts: 6"]);
}
