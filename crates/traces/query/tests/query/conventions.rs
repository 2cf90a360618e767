//! The answers about a trace do not depend on the names that its SDK gave to the attributes.
//!
//! The names come from the table in the manual. `otelgrpc.json` is a recording of the program in `tests/sdk/go`.

use axum::body::Body;
use axum::http::Request;
use quorate_analysis::incident::{Comparison, Side};
use quorate_query::{ServiceGraph, SpanMetrics, TraceFile};
use serde_json::{Value, json};

use crate::double::{Double, ask};

const MANUAL: &str = include_str!("../../../../../docs/collector/conventions.md");
const READER: &str = include_str!("../../../analysis/src/conventions.rs");
const RECORDING: &str = include_str!("otelgrpc.json");
const TRACE_ID: &str = "0af7651916cd43dd8448eb211c80319c";

/// Attributes that the recording lacks. Each line becomes a trace, with a failed call for each part between `|`.
const CALLS: &str = "\
    rpc.system.name=jsonrpc rpc.status_code=1
    http.response.status_code=503 url.full=http://stock/a | http.response.status_code=503 url.full=http://stock/b
    db.system.name=microsoft.sql_server db.response.status_code=102
    db.query.text=a | db.query.text=b
    db.system.name=redis db.namespace=3 server.address=carts server.port=7000
    service.peer.name=payments error.message=declined | upstream_cluster=stock error.type=reset
    messaging.system=rabbitmq messaging.destination.name=jobs messaging.operation.type=receive
    messaging.destination.template=jobs.{id} | messaging.system=kafka | messaging.destination.name=mail
    http.request.method=PUT | url.path=/a | url.query=a | url.template=/a | rpc.service=a | rpc.method=a | a=b
    db.operation.name=a | db.collection.name=a | db.stored_procedure.name=a | a=b
    messaging.rabbitmq.destination.routing_key=a | a=b | http.request.resend_count=4
    network.peer.address=10.0.0.7 network.peer.port=7000
    messaging.destination.name=a messaging.destination.temporary=true
    messaging.destination.name=a messaging.destination.anonymous=true";

/// Each row of the manual's first table: the current name, and then the earlier ones.
fn names() -> Vec<Vec<&'static str>> {
    let (table, _) = MANUAL.split_once("## Other attributes").unwrap();
    let rows = table.lines().filter(|line| line.starts_with("| `"));
    let names = |row: &'static str| row.split('`').skip(1).step_by(2).collect();
    rows.map(names).collect()
}

fn trace_of_calls(line: &str) -> Value {
    let attribute = |pair: &str| {
        let (key, value) = pair.split_once('=').unwrap();
        json!({"key": key, "value": {"stringValue": value}})
    };
    let span = |id: u64, (start, end): (u64, u64)| {
        json!({"traceId": TRACE_ID, "spanId": format!("{id:016x}"), "name": "call", "status": {"code": 2},
            "startTimeUnixNano": (start * 1_000_000).to_string(), "endTimeUnixNano": (end * 1_000_000).to_string()})
    };
    let mut spans = vec![span(1, (1, 9))];
    for (id, attributes) in (2..).zip(line.split('|')) {
        let mut call = span(id, (id, id + 1));
        call["parentSpanId"] = spans[0]["spanId"].clone();
        call["kind"] = json!(3);
        call["attributes"] = attributes.split_whitespace().map(attribute).collect();
        spans.push(call);
    }
    json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})
}

/// The trace with `change` applied to each span.
fn changed(trace: &Value, change: &dyn Fn(&mut Value)) -> Value {
    let mut trace = trace.clone();
    for resource in trace["resourceSpans"].as_array_mut().unwrap() {
        for scope in resource["scopeSpans"].as_array_mut().unwrap() {
            let spans = scope["spans"].as_array_mut().unwrap();
            spans.iter_mut().for_each(change);
        }
    }
    trace
}

/// The trace as an SDK sends it that has the name `earlier` instead of `current`.
fn renamed(trace: &Value, current: &str, earlier: &str) -> Value {
    changed(trace, &|span| {
        let attributes = span["attributes"].as_array_mut().into_iter().flatten();
        for attribute in attributes.filter(|attribute| attribute["key"] == current) {
            let is_number = earlier.ends_with("grpc.status_code");
            let value = match attribute["value"]["stringValue"].as_str() {
                Some("OK") if is_number => json!({"intValue": 0}),
                Some("INTERNAL") if is_number => json!({"intValue": 13}),
                Some("UNAVAILABLE") if is_number => json!({"intValue": 14}),
                Some("1") if is_number => continue, // A code of JSON-RPC.
                Some("microsoft.sql_server") => json!({"stringValue": "mssql"}),
                Some(text) if earlier.contains("connect") => {
                    json!({"stringValue": text.to_lowercase()})
                }
                Some(text) if text.parse::<u8>().is_ok() && !earlier.starts_with("db.") => {
                    json!({"intValue": text})
                }
                Some("3") if earlier.contains("redis") => json!({"intValue": 3}),
                _ => attribute["value"].clone(),
            };
            *attribute = json!({"key": earlier, "value": value});
        }
    })
}

/// The page's answer without the attributes themselves, the service graph, the span metrics, and an incident.
async fn answers(trace: &Value) -> Value {
    let id = &trace["resourceSpans"][0]["scopeSpans"][0]["spans"][0]["traceId"];
    let upload = Request::post(format!("/api/quorate/files?trace={}", id.as_str().unwrap()));
    let upload = upload.body(Body::from(trace.to_string())).unwrap();
    let page = ask(Double::new(), upload).await.json();
    let spans = page["spans"].as_array().unwrap().iter();
    let rows = Vec::from_iter(spans.map(|span| [&span["failure"], &span["callee"]]));

    let read = |trace: &Value| TraceFile::parse(trace.to_string().into()).unwrap().batch;
    let normal = read(&changed(trace, &|span| span["status"] = json!({"code": 1})));
    let failed = read(trace);
    let [normal, failed] = [&normal, &failed].map(|batch| Vec::from_iter(batch.spans()));
    let (graph, metrics) = (ServiceGraph::default(), SpanMetrics::default());
    graph.observe(&failed, 0);
    metrics.observe(&failed);
    let mut comparison = Comparison::default();
    for _ in 0..8 {
        comparison.add(Side::Normal, &normal);
        comparison.add(Side::Incident, &failed);
    }
    json!({
        "rootCauses": page["rootCauses"], "faults": page["faults"], "rows": rows,
        "graph": graph.report(), "metrics": metrics.report(), "incident": comparison.finish(),
    })
}

#[tokio::test]
async fn renamed_attributes_give_the_same_answers() {
    let mut traces = Vec::from_iter(CALLS.lines().map(trace_of_calls));
    traces.push(serde_json::from_str(RECORDING).unwrap());
    let mut all_expected = Vec::new();
    for trace in &traces {
        all_expected.push(answers(trace).await);
    }
    for row in names() {
        let (current, mut is_read) = (row[0], false);
        for (trace, expected) in traces.iter().zip(&all_expected) {
            let without = renamed(trace, current, "unknown");
            if without == *trace {
                continue;
            }
            is_read = is_read || answers(&without).await != *expected;
            for earlier in &row[1..] {
                let found = answers(&renamed(trace, current, earlier)).await;
                assert_eq!(found, *expected, "{earlier}");
            }
        }
        assert!(is_read, "no answer depends on {current}");
    }
}

#[tokio::test]
async fn the_failed_call_of_the_recording_is_its_root_cause() {
    let answers = answers(&serde_json::from_str(RECORDING).unwrap()).await;
    assert_eq!(answers["rootCauses"][0]["service"], "payments");
    assert_eq!(answers["incident"]["suspects"][0]["service"], "payments");
}

#[tokio::test]
async fn the_page_gets_the_request_of_a_failed_call() {
    let trace = trace_of_calls("http.url=http://stock/a | db.statement=b");
    let upload = Request::post(format!("/api/quorate/files?trace={TRACE_ID}"));
    let upload = upload.body(Body::from(trace.to_string())).unwrap();
    let page = ask(Double::new(), upload).await.json();
    let requests = [0, 1, 2].map(|at| &page["spans"][at]["request"]);
    assert_eq!(
        json!(requests),
        json!([null, ["http://stock/a", null], [null, "b"]])
    );
}

#[tokio::test]
async fn the_page_gets_one_number_for_equal_attempts() {
    let calls = "http.path=/a?sig=1 | http.path=/a?sig=2 | http.path=/b | http.path=/b http.status_code=401";
    let upload = Request::post(format!("/api/quorate/files?trace={TRACE_ID}"));
    let upload = upload.body(Body::from(trace_of_calls(calls).to_string()));
    let page = ask(Double::new(), upload.unwrap()).await.json();
    let groups = [0, 1, 2, 3, 4].map(|at| &page["spans"][at]["attemptGroup"]);
    assert_eq!(json!(groups), json!([0, 1, 1, 3, 4]));
}

#[tokio::test]
async fn the_graph_the_report_and_the_incident_name_the_same_callee() {
    // The attributes, the name in the graph, and the name with the address. `-` stands for none.
    let table = "\
        http.url=https://pay.example/charge | pay.example | pay.example
        http.url=https://pay.example/users/ada@secret.example | pay.example | pay.example
        http.url=https://app:secret@pay.example:8443/ | pay.example | pay.example:8443
        http.url=https://app:secret/x@pay.example/ | - | -
        http.url=/login?next=https://secret.example/ | - | -
        server.address=redis://app:secret@cache:6379 | cache | cache:6379
        server.address=api:8080 server.port=8080 | api | api:8080
        http.host=api:8080 | api | api:8080
        net.sock.peer.addr=api net.sock.peer.port=8080 | api | api:8080
        peer.service=https://app:secret@pay.example | pay.example | pay.example
        peer.service=https://hooks.example/T0/secret | hooks.example | hooks.example
        db.system=mysql db.name=mysql://app:secret@db/orders | db | db
        db.system=mysql db.name=orders server.address=app:secret@db | orders | orders at db
        messaging.system=jms messaging.destination.name=secret messaging.destination.temporary=true | jms | jms
        messaging.system=jms messaging.destination.name=secret messaging.destination.anonymous=true | jms | jms
        messaging.system=jms messaging.destination.name=jobs messaging.destination.anonymous=false | jobs | jobs";
    for line in table.lines() {
        let [call, name, full] = Vec::from_iter(line.split(" | "))[..] else {
            panic!("{line}");
        };
        let answers = answers(&trace_of_calls(call)).await;
        assert!(!answers.to_string().contains("secret"), "{line}");
        let in_graph = answers["graph"]["edges"][0]["callee"].as_str();
        let in_report = answers["rows"][1][1].as_str();
        let found = [in_graph, in_report].map(|name| name.unwrap_or("-"));
        assert_eq!(found, [name, full], "{line}");
        let incident = answers["incident"].to_string();
        let is_named = incident.contains(&format!(" to {name} failed"));
        assert_eq!(is_named, name != "-", "{line}: {incident}");
    }
}

#[test]
fn an_address_with_a_port_is_the_same_node_as_its_host_and_port() {
    let calls = "server.address=api:8080 | server.address=api server.port=8080 | http.url=http://api:8080/a";
    let file = TraceFile::parse(trace_of_calls(calls).to_string().into()).unwrap();
    let graph = ServiceGraph::default();
    graph.observe(&Vec::from_iter(file.batch.spans()), 0);
    let calls = Vec::from_iter(graph.report().edges.iter().map(|edge| edge.calls));
    assert_eq!(calls, [3]);
}

#[test]
fn a_saved_graph_loses_its_credentials() {
    for call in [
        "server.address=cache",
        "peer.service=cache",
        "db.system=redis db.name=0 server.address=cache",
    ] {
        let file = TraceFile::parse(trace_of_calls(call).to_string().into()).unwrap();
        let graph = ServiceGraph::default();
        graph.observe(&Vec::from_iter(file.batch.spans()), 0);
        let saved = serde_json::to_string(&graph.saved()).unwrap();
        let earlier = saved.replace("cache", "redis://app:secret@cache:6379");
        graph.restore(serde_json::from_str(&earlier).unwrap());
        assert!(!graph.prometheus().contains("secret"), "{call}");
        let calls = Vec::from_iter(graph.report().edges.iter().map(|edge| edge.calls));
        assert_eq!(calls, [2], "{call}");
    }
}

#[test]
fn a_database_saved_with_the_earlier_name_of_its_product_stays_one_node() {
    for call in ["db.system=mssql", "db.system=mssql db.name=stock"] {
        let file = TraceFile::parse(trace_of_calls(call).to_string().into()).unwrap();
        let graph = ServiceGraph::default();
        graph.observe(&Vec::from_iter(file.batch.spans()), 0);
        let saved = serde_json::to_string(&graph.saved()).unwrap();
        let earlier = saved.replace("microsoft.sql_server", "mssql");
        assert_ne!(earlier, saved);
        graph.restore(serde_json::from_str(&earlier).unwrap());
        let calls = Vec::from_iter(graph.report().edges.iter().map(|edge| edge.calls));
        assert_eq!(calls, [2], "{call}");
    }
}

#[test]
fn the_manual_lists_every_name_that_is_read() {
    let (table, _) = READER.split_once("fn stable_database_system").unwrap();
    let mut read = Vec::from_iter(table.split('"').skip(1).step_by(2));
    let mut listed = names().concat();
    read.sort_unstable();
    listed.sort_unstable();
    assert_eq!(read, listed);
}
