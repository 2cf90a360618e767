//! What monitoring tools see of members and the collector: metrics, gRPC health and reflection.

use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::http;
use quorate_tests::programs;
use quorate_tests::simulated;
use quorate_tests::spans;
use quorate_tests::wait::eventually;
use std::io::Write;
use std::process::Stdio;
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

/// A cluster and a collector that have done some work, and the addresses of their metrics.
pub(crate) async fn servers() -> (Cluster, Collector, [String; 2]) {
    let mut cluster = Cluster::create(Setup::default());
    let [[metrics, _]] = cluster.more_addresses();
    cluster.write_config(1, |config| format!("metrics = \"{metrics}\"\n{config}"));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    let collector = Collector::start().await;
    for (service, span, parent) in [("shop", 1, 0), ("a \"quoted\" name", 2, 1)] {
        let request = spans::request(service, vec![spans::span(1, span, parent)]);
        assert_eq!(collector.send(&request).unwrap(), 200);
    }
    collector.sealed(&spans::hex(1)).await;
    cluster.says(1, "is ready").await;
    let addresses = [metrics, collector.query.clone()];
    (cluster, collector, addresses)
}

/// The content type and the body.
pub(super) fn scrape(address: &str, accept: &str) -> (String, String) {
    let request = http::agent().get(format!("http://{address}/metrics"));
    let mut answer = request.header("accept", accept).call().unwrap();
    let content_type = answer.headers()["content-type"].to_str().unwrap();
    (
        content_type.to_owned(),
        answer.body_mut().read_to_string().unwrap(),
    )
}

#[simulated]
async fn member_and_collector_negotiate_the_same_formats() {
    let (_cluster, _collector, addresses) = servers().await;
    for address in &addresses {
        let (content_type, text) = scrape(address, "*/*");
        assert!(content_type.starts_with("text/plain; version=0.0.4"));
        assert!(text.contains("# TYPE quorate_build_info gauge\n"), "{text}");
        assert!(text.contains("\nprocess_open_fds "), "{text}");
        let mut counters = text.lines().filter(|line| line.ends_with(" counter"));
        assert!(counters.clone().count() > 5, "{text}");
        assert!(
            counters.all(|line| line.ends_with("_total counter")),
            "{text}"
        );

        let (content_type, text) = scrape(address, "application/openmetrics-text");
        assert!(content_type.starts_with("application/openmetrics-text"));
        assert!(text.contains("# TYPE quorate_build info\n"), "{text}");
        assert!(!text.contains("_total counter") && text.ends_with("\n# EOF\n"));
        assert_eq!(text.matches("# EOF").count(), 1);
    }
}

/// The test runs in real time, because promtool is a Go program.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus's promtool on the path"]
async fn promtool_accepts_the_metrics_of_member_and_collector() {
    let (_cluster, _collector, addresses) = servers().await;
    for address in &addresses {
        let mut promtool = programs::command("promtool");
        promtool.args(["check", "metrics"]).stdin(Stdio::piped());
        let mut promtool = promtool.stderr(Stdio::piped()).spawn().unwrap();
        let (_, text) = scrape(address, "*/*");
        promtool
            .stdin
            .take()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        let output = promtool.wait_with_output().unwrap();
        let complaints = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{complaints}");
    }
}

fn channel(cluster: &Cluster) -> Channel {
    let address = format!("http://{}", cluster.client_address(1));
    Channel::from_shared(address).unwrap().connect_lazy()
}

#[simulated(or_real_time)]
async fn a_member_is_healthy_only_while_it_knows_a_leader() {
    let mut cluster = Cluster::start(Setup::default());
    let health = HealthClient::new(channel(&cluster));
    let check = async |service: &str| {
        let request = HealthCheckRequest {
            service: service.to_owned(),
        };
        let answer = health.clone().check(request).await;
        answer.map(|answer| answer.into_inner().status())
    };
    let becomes = async |expected: ServingStatus| {
        for service in ["", "quorate.kv.v1.Kv"] {
            let matches = || async {
                check(service)
                    .await
                    .ok()
                    .filter(|status| *status == expected)
            };
            eventually(expected.as_str_name(), matches).await;
        }
    };
    becomes(ServingStatus::Serving).await;
    assert_eq!(
        check("no.Such").await.unwrap_err().code(),
        tonic::Code::NotFound
    );
    cluster.kill(2);
    cluster.kill(3);
    becomes(ServingStatus::NotServing).await;
}

#[simulated(or_real_time)]
async fn reflection_lists_and_describes_every_service() {
    let cluster = Cluster::start(Setup::default());
    cluster.says(1, "is ready").await;
    let client = ServerReflectionClient::new(channel(&cluster));
    let ask = async |request| {
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(request),
        };
        let answers = client
            .clone()
            .server_reflection_info(tokio_stream::once(request))
            .await;
        let answer = answers.unwrap().into_inner().message().await.unwrap();
        answer.unwrap().message_response.unwrap()
    };
    let MessageResponse::ListServicesResponse(list) =
        ask(MessageRequest::ListServices(String::new())).await
    else {
        panic!("the answer is no list");
    };
    let names = list.service.into_iter().map(|service| service.name);
    let ours: Vec<_> = names.filter(|name| name.starts_with("quorate.")).collect();
    assert_eq!(ours.len(), 9, "{ours:?}");
    for name in ours {
        let answer = ask(MessageRequest::FileContainingSymbol(name)).await;
        assert!(matches!(answer, MessageResponse::FileDescriptorResponse(_)));
    }
}
