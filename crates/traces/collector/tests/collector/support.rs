//! A collector on free ports, and spans for it.

use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use parking_lot::Mutex;
use prost::Message;
use quorate_collector::{Collector, Settings, serve_http};
use quorate_process::pages::Hosts;
use quorate_process::task;
use regex::bytes::Regex;
use tokio::net::TcpListener;

/// Starts a collector whose traces are complete after a moment, with these sections in its configuration.
pub(crate) async fn start(data: &Path, sections: &str) -> Running {
    start_with(data, sections, |_| ()).await
}

/// Like [`start`], after a change of the settings.
pub(crate) async fn start_with(
    data: &Path,
    sections: &str,
    change: impl FnOnce(&mut Settings),
) -> Running {
    quorate_test_dir::reserve_descriptors();
    let config = format!(
        "[listen]\ngrpc = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nquery = \"127.0.0.1:0\"\n\
         [assembly]\nquiet = \"100ms\"\n{sections}"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, config).unwrap();
    let mut settings = Settings::read(file.path()).unwrap();
    settings.data.dir = data.to_owned();
    change(&mut settings);
    let agent = ureq::Agent::config_builder()
        .proxy(None)
        .http_status_as_error(false)
        .timeout_global(Some(Duration::from_secs(60)))
        .build();
    Running {
        collector: Collector::start_with(settings).await.unwrap(),
        agent: agent.into(),
    }
}

pub(crate) struct Running {
    pub(crate) collector: Collector,
    pub(crate) agent: ureq::Agent,
}

impl Running {
    /// Sends spans until they are taken.
    pub(crate) async fn send(&self, spans: Vec<Span>) {
        let url = format!("http://{}/v1/traces", self.collector.addresses().http);
        let request = request(spans);
        until("the spans are taken", || {
            let post = self.agent.post(&url);
            let answer = post
                .content_type("application/x-protobuf")
                .send(&request[..]);
            answer.unwrap().status() == 200
        })
        .await;
    }

    /// Posts OTLP as JSON; returns the status.
    pub(crate) fn post_json(&self, body: &str) -> u16 {
        let url = format!("http://{}/v1/traces", self.collector.addresses().http);
        // opentelemetry-collector#7452 and #8114 refused these headers.
        let post = self.agent.post(url).header("content-encoding", "identity");
        let answer = post
            .content_type("application/json; charset=utf-8")
            .send(body);
        answer.unwrap().status().as_u16()
    }

    /// Asks the port for queries: status and text.
    pub(crate) fn get(&self, path: &str) -> (u16, String) {
        let url = format!("http://{}{path}", self.collector.addresses().query);
        let mut answer = self.agent.get(url).call().unwrap();
        let status = answer.status().as_u16();
        let text = answer.body_mut().with_config().limit(1 << 30);
        (status, text.read_to_string().unwrap())
    }

    /// Whether the trace is in the store.
    pub(crate) fn has(&self, trace: u128) -> bool {
        let (status, text) = self.get(&format!("/api/quorate/traces/{trace:032x}"));
        status == 200 && text.contains("\"phase\":\"sealed\"")
    }

    /// The value of a metric, by its name and labels.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let text = self.get("/metrics").1;
        let value = text.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap().trim().parse().unwrap()
    }
}

/// A trace of one span with an attribute of so many bytes, which hardly compress.
pub(crate) fn trace(id: u128, bytes: usize) -> Span {
    let mut state = id as u64;
    let mut letter = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        char::from(b'0' + (state >> 58) as u8)
    };
    Span {
        trace_id: id.to_be_bytes().to_vec(),
        span_id: 1_u64.to_be_bytes().to_vec(),
        name: "operation".to_owned(),
        start_time_unix_nano: 1_700_000_000_000_000_000,
        end_time_unix_nano: 1_700_000_000_001_000_000,
        attributes: vec![KeyValue {
            key: "filler".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue((0..bytes).map(|_| letter()).collect())),
            }),
            ..KeyValue::default()
        }],
        ..Span::default()
    }
}

pub(crate) fn request(spans: Vec<Span>) -> Vec<u8> {
    let scope_spans = ScopeSpans {
        spans,
        ..ScopeSpans::default()
    };
    let data = TracesData {
        resource_spans: vec![ResourceSpans {
            scope_spans: vec![scope_spans],
            ..ResourceSpans::default()
        }],
    };
    data.encode_to_vec()
}

/// Waits for what must come true, far longer than it takes.
pub(crate) async fn until(what: &str, mut is_true: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < Duration::from_secs(120), "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts a backend for OTLP over HTTP. Returns its address, and the bodies that it has received.
pub(crate) async fn backend() -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let exported = Arc::new(Mutex::new(Vec::new()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, received) = (listener.local_addr().unwrap(), Arc::clone(&exported));
    let take = move |body: Bytes| async move { received.lock().extend_from_slice(&body) };
    let routes = Router::new().route("/v1/traces", post(take));
    task::spawn_in_test(serve_http(listener, None, Hosts::Local, routes));
    (address, exported)
}

/// The bytes of all files at or below `path`, and the contents of the zstd frames in them, which is how revisions are compressed.
/// Files may be deleted meanwhile.
pub(crate) fn decoded(path: &Path) -> Vec<u8> {
    if let Ok(entries) = fs::read_dir(path) {
        let below = entries.flatten().map(|entry| decoded(&entry.path()));
        return Vec::from_iter(below).concat();
    }
    let mut bytes = Vec::new();
    if let Ok(file) = File::open(path) {
        // Some files are allocated ahead, and the tests write far less.
        let _ = file.take(1 << 20).read_to_end(&mut bytes);
    }
    static MAGIC: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(?-u)\x28\xb5\x2f\xfd").unwrap());
    let mut all = Vec::new();
    for frame in MAGIC.find_iter(&bytes) {
        let decoder = zstd::Decoder::new(&bytes[frame.start()..]).unwrap();
        // Other data can begin like a frame.
        let _ = decoder.single_frame().read_to_end(&mut all);
    }
    [all, bytes].concat()
}
