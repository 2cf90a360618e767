//! The export to a backend that restarts or rejects spans, and the resource that it receives.

use super::{TRACE, collector, exporting_members, get, instances, spans_of, variables};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use prost::Message;
use quorate_tests::cluster::Cluster;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, eventually};
use std::time::Duration;
use tokio::net::TcpListener;

/// Starts members that export only the three spans of one read. Returns them with the member that has served it.
async fn read_once(
    endpoint: &str,
    protocol: &str,
    more: &[(&'static str, &str)],
) -> (Cluster, u32) {
    let mut variables = variables(endpoint, protocol).to_vec();
    // OpenTelemetry's specification ignores the case of this value.
    variables.push(("OTEL_TRACES_SAMPLER", "ParentBased_Always_Off".to_owned()));
    variables.extend(more.iter().map(|(name, value)| (*name, value.to_string())));
    let cluster = exporting_members(&variables);
    let leader = cluster.leader().await.id;
    get(&cluster, leader, &format!("00-{TRACE}-00f067aa0ba902b7-01")).await;
    (cluster, leader)
}

async fn exported_and_dropped(cluster: &Cluster, id: u32) -> [u64; 2] {
    let all = || async {
        let counts = ["exported", "dropped"].map(|fate| spans_of(cluster, id, fate));
        (counts[0] + counts[1] >= 3).then_some(counts)
    };
    eventually("all spans are counted", all).await
}

#[simulated]
async fn spans_wait_for_a_backend_that_restarts() {
    let mut collector = collector().await;
    for (endpoint, protocol) in [
        (collector.grpc.clone(), "grpc"),
        (collector.http.clone(), "http/protobuf"),
    ] {
        collector.kill();
        let (cluster, leader) = read_once(&endpoint, protocol, &[]).await;
        tokio::time::sleep(Duration::from_secs(4)).await;
        collector.run().await;
        assert_eq!(
            exported_and_dropped(&cluster, leader).await,
            [3, 0],
            "{protocol}"
        );
        cluster.finish().await;
    }
}

#[simulated]
async fn the_rejected_spans_of_a_partial_success_count_as_dropped() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let partial_success = Some(ExportTracePartialSuccess {
        rejected_spans: 1,
        error_message: "over quota".to_owned(),
    });
    let answer = ExportTraceServiceResponse { partial_success }.encode_to_vec();
    let backend = axum::Router::new().fallback(async move |_: axum::body::Bytes| answer);
    quorate::task::spawn_in_test(axum::serve(listener, backend).into_future());

    let with_token = format!("{address}/horse");
    let (cluster, leader) = read_once(&with_token, "http/protobuf", &[]).await;
    assert_eq!(exported_and_dropped(&cluster, leader).await, [2, 1]);
    cluster.says(leader, "1 rejected: \"over quota\"").await;
    let log = cluster.log(leader);
    assert!(!log.contains("horse"), "{log}");
    cluster.finish().await;
}

#[simulated]
async fn an_empty_variable_for_traces_does_not_hide_the_one_for_all_signals() {
    for (protocol, scheme) in [("grpc", ""), ("http/protobuf", "http://")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let keep = async move |headers: http::HeaderMap| _ = sender.send(headers);
        let backend = axum::Router::new().fallback(keep);
        quorate::task::spawn_in_test(axum::serve(listener, backend).into_future());
        let endpoint = format!("{scheme}{address}");
        let variables = [
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &*endpoint),
            ("OTEL_EXPORTER_OTLP_HEADERS", "x-api-key = made%20up%2541"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""),
            ("OTEL_EXPORTER_OTLP_INSECURE", "true"),
            ("OTEL_EXPORTER_OTLP_TRACES_INSECURE", ""),
        ];
        let (cluster, _) = read_once(&address, protocol, &variables).await;
        let headers = tokio::time::timeout(DEADLINE, requests.recv()).await;
        let headers = headers.expect(protocol).unwrap();
        let keys = Vec::from_iter(headers.get_all("x-api-key"));
        assert_eq!(keys, ["made up%41"], "{protocol}");
        cluster.finish().await;
    }
}

#[simulated]
async fn the_service_name_overrides_the_attributes_and_those_are_decoded() {
    let collector = collector().await;
    let resource = [
        ("OTEL_SERVICE_NAME", "store"),
        (
            "OTEL_RESOURCE_ATTRIBUTES",
            "service.name=shop, service.version=one%2C%20two, service.instance.id=pod",
        ),
    ];
    let (cluster, _) = read_once(&collector.grpc, "grpc", &resource).await;
    let found = || async { collector.json(&format!("/api/traces/{TRACE}")) };
    let answer = eventually("the trace arrives", found).await;
    let process = &answer["data"][0]["processes"]["p1"];
    assert_eq!(process["serviceName"], "store", "{answer:#}");
    let mut tags = process["tags"].as_array().unwrap().iter();
    let version = tags.find(|tag| tag["key"] == "service.version");
    assert_eq!(version.unwrap()["value"], "one, two");
    assert_eq!(instances(&answer["data"][0]), ["pod"]);
    cluster.finish().await;
}

#[simulated]
async fn an_empty_attribute_replaces_no_default() {
    let collector = collector().await;
    let resource = [(
        "OTEL_RESOURCE_ATTRIBUTES",
        "service.name=,service.instance.id=",
    )];
    let (cluster, _) = read_once(&collector.grpc, "grpc", &resource).await;
    let found = || async { collector.json(&format!("/api/traces/{TRACE}")) };
    let trace = &eventually("the trace arrives", found).await["data"][0];
    assert_eq!(trace["processes"]["p1"]["serviceName"], "quorate");
    assert!(instances(trace)[0].starts_with("test/"), "{trace:#}");
    cluster.finish().await;
}

#[simulated(or_real_time)]
fn an_endpoint_that_cannot_work_gives_a_warning() {
    for (endpoint, advice) in [
        ("grpc://127.0.0.1:1", "must begin with http://"),
        (
            "http://user:secret@127.0.0.1:1",
            "use OTEL_EXPORTER_OTLP_HEADERS",
        ),
    ] {
        let mut node = Cluster::quorate();
        // This command makes no spans, and so no connection.
        node.args(["node", "config", "print"]);
        node.env("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc");
        node.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint);
        let said = String::from_utf8(node.output().unwrap().stderr).unwrap();
        assert!(said.contains(advice) && !said.contains("secret"), "{said}");
    }
}
