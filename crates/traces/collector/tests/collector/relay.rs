//! Metrics and logs reach their destination unchanged, and its answer reaches the client, between any two protocols.

use quorate_process::task;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, Response, StatusCode, Uri};
use axum::response::IntoResponse;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_collector::{Settings, serve_http};
use quorate_export::forward::{Config, Protocol, Relay};
use quorate_process::pages::Hosts;
use tokio::net::TcpListener;

use crate::support::{Running, start, trace, until};

/// A response that rejects one item.
const PARTIAL: &[u8] = b"\x0a\x07\x08\x01\x12\x03old";

type Received = Arc<Mutex<Vec<(String, HeaderMap, Bytes)>>>;

/// A backend that answers as the end of each message says.
async fn backend() -> (SocketAddr, Received) {
    let received = Received::default();
    let log = Arc::clone(&received);
    let answer = move |uri: Uri, headers: HeaderMap, body: Bytes| {
        let content_type = headers["content-type"].to_str().unwrap().to_owned();
        log.lock()
            .push((uri.path().to_owned(), headers, body.clone()));
        let grpc = |code| {
            [
                ("content-type", "application/grpc"),
                ("grpc-status", code),
                ("grpc-message", "no"),
            ]
        };
        let response = match (
            content_type == "application/grpc",
            body.ends_with(b"busy"),
            body.ends_with(b"bad"),
        ) {
            (true, true, _) => grpc("14").into_response(),
            (true, _, true) => grpc("3").into_response(),
            (true, ..) => (grpc("0"), [b"\0\0\0\0\x09", PARTIAL].concat()).into_response(),
            (false, true, _) => {
                (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "7")]).into_response()
            }
            (false, _, true) => (StatusCode::BAD_REQUEST, "no").into_response(),
            (false, ..) => ([("content-type", content_type)], PARTIAL).into_response(),
        };
        std::future::ready(response)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    task::spawn_in_test(serve_http(
        listener,
        None,
        Hosts::Local,
        Router::new().fallback(answer),
    ));
    (address, received)
}

/// Metrics are relayed over gRPC, and logs over HTTP.
fn relaying_to(address: SocketAddr) -> String {
    format!(
        "[relay.metrics]\nendpoint = \"http://{address}\"\n\
         [relay.logs]\nendpoint = \"http://{address}\"\nprotocol = \"http\"\nheaders = {{ authorization = \"ours\" }}"
    )
}

async fn send(
    collector: &Running,
    signal: &str,
    protocol: Protocol,
    headers: &[(&'static str, &str)],
    message: &'static str,
) -> Response<Bytes> {
    let config = Config::new(
        format!("http://{}", collector.collector.addresses().grpc),
        protocol,
    );
    let client = match signal {
        "metrics" => Relay::of_metrics(&config),
        _ => Relay::of_logs(&config),
    };
    let headers = headers
        .iter()
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    client
        .unwrap()
        .send(message.into(), headers.collect())
        .await
        .unwrap()
}

/// The HTTP status, then gRPC's code or the seconds until a retry.
fn outcome(response: &Response<Bytes>) -> (u16, &str) {
    let header = ["grpc-status", "retry-after"]
        .iter()
        .find_map(|name| response.headers().get(*name));
    (
        response.status().as_u16(),
        header.map_or("", |value| value.to_str().unwrap()),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_and_answers_pass_between_both_protocols() {
    let ((address, received), dir) = (backend().await, tempfile::tempdir().unwrap());
    let collector = start(dir.path(), &relaying_to(address)).await;
    for (signal, protocol, busy, bad) in [
        ("metrics", Protocol::Grpc, (200, "14"), (200, "3")),
        ("metrics", Protocol::Http, (503, ""), (400, "")),
        ("logs", Protocol::Grpc, (200, "8"), (200, "3")),
        ("logs", Protocol::Http, (429, "7"), (400, "")),
    ] {
        let headers = [("x-scope-orgid", "shop"), ("authorization", "theirs")];
        let answer = send(&collector, signal, protocol, &headers, "any bytes").await;
        assert!(answer.body().ends_with(PARTIAL), "{signal} {answer:?}");
        let (path, headers, body) = received.lock().pop().unwrap();
        assert!(
            path.contains(signal) && body.ends_with(b"any bytes"),
            "{path} {body:?}"
        );
        assert_eq!(headers["x-scope-orgid"], "shop");
        assert!(
            headers
                .get("authorization")
                .is_none_or(|value| value == "ours")
        );

        let answer = send(&collector, signal, protocol, &[], "busy").await;
        assert_eq!(outcome(&answer), busy);
        let has_retry_info = answer.headers().contains_key("grpc-status-details-bin");
        assert_eq!(has_retry_info, busy.1 == "8");
        assert_eq!(
            outcome(&send(&collector, signal, protocol, &[], "bad").await),
            bad
        );
    }
    for outcome in ["accepted", "busy", "invalid"] {
        let name =
            format!("quorate_requests_relayed_total{{signal=\"logs\",outcome=\"{outcome}\"}}");
        assert_eq!(collector.metric(&name), 2, "{name}");
    }

    let json = [("content-type", "application/json")];
    assert_eq!(
        send(&collector, "logs", Protocol::Http, &json, "{ }")
            .await
            .status(),
        200
    );
    let (_, headers, body) = received.lock().pop().unwrap();
    assert_eq!(
        (headers["content-type"].to_str().unwrap(), &body[..]),
        ("application/json", &b"{ }"[..])
    );
    assert_eq!(
        send(&collector, "metrics", Protocol::Http, &json, "{}")
            .await
            .status(),
        415
    );
    let circled = send(
        &collector,
        "logs",
        Protocol::Http,
        &[("quorate-hops", "8")],
        "",
    )
    .await;
    assert_eq!(circled.status(), 400);
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_destination_asks_for_a_retry_and_does_not_hold_up_spans() {
    let (silent, dir) = (
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let sections = relaying_to(silent.local_addr().unwrap()) + "\ntimeout = \"200ms\"";
    let collector = start(dir.path(), &sections).await;
    assert_eq!(
        outcome(&send(&collector, "logs", Protocol::Http, &[], "any").await),
        (503, "1")
    );
    assert_eq!(
        outcome(&send(&collector, "logs", Protocol::Grpc, &[], "any").await),
        (200, "14")
    );
    collector.send(vec![trace(1, 0)]).await;
    assert_eq!(collector.get("/readyz").0, 200);
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn destinations_that_refuse_everything_are_findings() {
    for status in [
        StatusCode::UNAUTHORIZED,
        StatusCode::BAD_REQUEST,
        StatusCode::SERVICE_UNAVAILABLE,
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, dir) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
        let refuse = move |_: Bytes| std::future::ready(status);
        task::spawn_in_test(serve_http(
            listener,
            None,
            Hosts::Local,
            Router::new().fallback(refuse),
        ));
        let forward = format!("\n[forward]\nendpoint = \"http://{address}\"\nprotocol = \"http\"");
        let collector = start(dir.path(), &(relaying_to(address) + &forward)).await;
        let has = |text| collector.get("/api/quorate/findings").1.contains(text);
        let answer = send(&collector, "logs", Protocol::Http, &[], "any").await;
        assert_eq!(answer.status(), status);
        assert!(has("[relay.logs]") && !has("[relay.metrics]"));
        collector.send(vec![trace(1, 0)]).await;
        until("the export is reported", || has("[forward] is failing")).await;
        collector.collector.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_refusal_of_large_logs_names_their_limit() {
    let ((address, _), dir) = (backend().await, tempfile::tempdir().unwrap());
    let sections = "memory = \"64 MiB\"\n".to_owned() + &relaying_to(address);
    let collector = start(dir.path(), &sections).await;
    let mut config = Config::new(
        format!("http://{}", collector.collector.addresses().http),
        Protocol::Http,
    );
    config.gzip = true;
    let client = Relay::of_logs(&config).unwrap();
    let answer = client
        .send(vec![0; 5 << 20].into(), HeaderMap::new())
        .await
        .unwrap();
    let text = String::from_utf8_lossy(answer.body());
    assert!(
        answer.status() == 413 && text.contains("limit for metrics and logs"),
        "{text}"
    );
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_of_the_collector_itself_are_findings() {
    let ((address, _), dir) = (backend().await, tempfile::tempdir().unwrap());
    let sections = relaying_to(address) + "\n[intake]\nconnections = 16";
    let collector = start(dir.path(), &sections).await;
    let has = |text| collector.get("/api/quorate/findings").1.contains(text);
    collector.send(vec![trace(1, 0)]).await;
    assert_eq!(collector.get("/api/quorate/findings").1, "[]");

    let json = [("content-type", "application/json")];
    send(&collector, "metrics", Protocol::Http, &json, "{}").await;
    assert!(has("[relay.metrics]") && has("JSON cannot be passed on over gRPC"));
    assert_eq!(collector.post_json("no JSON"), 400);
    assert!(has("refused_spans"));

    let connect = |_| std::net::TcpStream::connect(collector.collector.addresses().http).unwrap();
    let idle = Vec::from_iter((0..16).map(connect));
    until("the limit is reported", || has("intake.connections")).await;
    drop(idle);
    until("the limit is left", || !has("intake.connections")).await;
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_without_the_path_of_its_signal_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, dir) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
    let refuse = |_: Bytes| std::future::ready(StatusCode::NOT_FOUND);
    task::spawn_in_test(serve_http(
        listener,
        None,
        Hosts::Local,
        Router::new().fallback(refuse),
    ));
    let keys = format!("endpoint = 'http://{address}/otlp'\nprotocol = 'http'");
    let sections = format!("[relay.logs]\n{keys}\n[forward]\n{keys}");
    let collector = start(dir.path(), &sections).await;
    let has = |text| collector.get("/api/quorate/findings").1.contains(text);
    send(&collector, "logs", Protocol::Http, &[], "any").await;
    assert!(has("may lack /v1/logs"));
    collector.send(vec![trace(1, 0)]).await;
    until("the export is reported", || has("may lack /v1/traces")).await;
    collector.collector.stop().await.unwrap();
}

#[test]
fn a_mistake_beside_a_token_is_reported_without_it() {
    for (line, problem) in [
        ("header = { key = 's3cret' }", "line 3, `header`: unknown"),
        (
            "headers = 'key=s3cret'",
            "line 3, `headers`: expected a map",
        ),
        ("headers = { key = s3cret }", "line 3, `headers`: "),
        ("headers = { key = 's3cret }", "line 3, `headers`: "),
        ("s3cret==", "line 3: "),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("[forward]\nendpoint = 'http://a'\n{line}")).unwrap();
        let error = Settings::read(file.path()).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains(problem) && !text.contains("s3cret"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_come_from_variables_and_files() {
    let ((address, received), dir) = (backend().await, tempfile::tempdir().unwrap());
    let [token, config] = ["token", "collector.toml"].map(|name| dir.path().join(name));
    let with = |value: &str| relaying_to(address).replace("ours", value);
    let value = format!("${{file:{}}} ${{env:PATH}} ${{other}}", token.display());
    for (value, problem) in [(&*value, "cannot read"), ("${env:NO_TOKEN}", "NO_TOKEN")] {
        std::fs::write(&config, with(value)).unwrap();
        let error = Settings::read(&config).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
    std::fs::write(&token, "secret\n").unwrap();
    let collector = start(&dir.path().join("data"), &with(&value)).await;
    send(&collector, "logs", Protocol::Http, &[], "any").await;
    let expected = format!("secret {} ${{other}}", std::env::var("PATH").unwrap());
    assert_eq!(received.lock()[0].1["authorization"], expected);
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_destination_for_logs_leaves_memory_for_metrics() {
    let ((address, _), dir) = (backend().await, tempfile::tempdir().unwrap());
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let sections = format!(
        "[intake]\nbuffered = '4 MiB'\n[relay.metrics]\nendpoint = 'http://{address}'\n\
         [relay.logs]\nendpoint = 'http://{}'\nprotocol = 'http'\ntimeout = '1h'",
        silent.local_addr().unwrap()
    );
    let collector = start(dir.path(), &sections).await;
    let endpoint = format!("http://{}", collector.collector.addresses().http);
    let mut config = Config::new(endpoint, Protocol::Http);
    config.timeout = Duration::from_secs(3_600);
    let send = |client: Relay| async move {
        let answer = client.send(vec![0; 200_000].into(), HeaderMap::new()).await;
        answer.unwrap().status()
    };
    let mut held = Vec::new();
    loop {
        let mut sending = task::spawn(send(Relay::of_logs(&config).unwrap()));
        tokio::select! {
            connection = silent.accept() => held.push((connection, sending)),
            refused = &mut sending => break assert!(!refused.unwrap().is_success()),
        }
    }
    assert!(!held.is_empty());
    assert_eq!(send(Relay::of_metrics(&config).unwrap()).await, 200);
    drop((silent, held));
    collector.collector.stop().await.unwrap();
}
