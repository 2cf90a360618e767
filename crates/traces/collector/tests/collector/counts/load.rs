//! A fixed load with the proportions of `quorate bench otlp`: healthy traces of 14 spans in four of eight services,
//! about 440 bytes for each span, and requests of one service each.

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind::{Client, Internal, Server};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SERVICES: usize = 8;
const REQUEST_SPANS: usize = 273;

/// The spans of a trace: the position of the parent, the service among the trace's four, the kind, and the name.
const SHAPE: [(Option<usize>, usize, SpanKind, &str); 14] = [
    (None, 0, Server, "POST /api/checkout"),
    (Some(0), 0, Internal, "prepare"),
    (Some(0), 0, Client, "POST"),
    (Some(2), 1, Server, "POST /api/cart"),
    (Some(3), 1, Internal, "prepare"),
    (Some(3), 1, Client, "SELECT items"),
    (Some(3), 1, Client, "POST"),
    (Some(6), 2, Server, "POST /api/prices"),
    (Some(7), 2, Client, "SELECT items"),
    (Some(7), 2, Client, "SELECT items"),
    (Some(0), 0, Client, "POST"),
    (Some(10), 3, Server, "POST /api/payment"),
    (Some(11), 3, Internal, "prepare"),
    (Some(11), 3, Internal, "prepare"),
];

pub(super) struct Load {
    /// Complete HTTP requests, so that sending them neither allocates nor copies.
    pub(super) requests: Vec<Vec<u8>>,
    pub(super) traces: u64,
    pub(super) spans: f64,
    /// The size of all OTLP messages.
    pub(super) bytes: f64,
}

impl Load {
    pub(super) fn new(traces: std::ops::Range<u64>) -> Load {
        let mut by_service = vec![Vec::new(); SERVICES];
        for trace in traces.clone() {
            for (at, (_, service, ..)) in SHAPE.iter().enumerate() {
                by_service[(trace as usize + service) % SERVICES].push(span(trace, at));
            }
        }
        let mut bodies = Vec::new();
        for (service, spans) in by_service.iter().enumerate() {
            bodies.extend(
                spans
                    .chunks(REQUEST_SPANS)
                    .map(|spans| message(service, spans)),
            );
        }
        let request = |body: &Vec<u8>| {
            let head = format!(
                "POST /v1/traces HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-protobuf\r\n\
                 content-length: {}\r\n\r\n",
                body.len()
            );
            [head.as_bytes(), body].concat()
        };
        let traces = traces.end - traces.start;
        Load {
            requests: bodies.iter().map(request).collect(),
            traces,
            spans: traces as f64 * SHAPE.len() as f64,
            bytes: bodies.iter().map(Vec::len).sum::<usize>() as f64,
        }
    }
}

fn attribute((key, value): (&str, &str)) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.to_owned())),
        }),
        ..KeyValue::default()
    }
}

fn span(trace: u64, at: usize) -> Span {
    let random = |seed: usize| xxh3_64_with_seed(&trace.to_be_bytes(), seed as u64);
    let id = |at: usize| random(at).to_be_bytes().to_vec();
    let (parent, _, kind, name) = SHAPE[at];
    let number = random(at + 100);
    let start_ns = 1_700_000_000_000_000_000 + trace * 1_000_000 + at as u64 * 1_000 + number % 999;
    let attributes = [
        ("http.request.method", "POST"),
        (
            "url.full",
            &format!("http://shop.example:8080/api/{}", number % 10_000_000),
        ),
        ("server.address", "db-primary.shop.example"),
        ("network.peer.address", &format!("10.0.3.{}", number % 250)),
        ("network.protocol.version", "1.1"),
        ("code.function.name", name),
        ("app.feature.flag", "new-checkout"),
        (
            "app.customer.id",
            &format!("customer-{:08}", number % 100_000),
        ),
        ("thread.name", &format!("worker-{}", number % 16)),
        ("tenant.id", &format!("tenant-{:04}", number % 500)),
    ];
    Span {
        trace_id: [id(200), id(201)].concat(),
        span_id: id(at),
        parent_span_id: parent.map(id).unwrap_or_default(),
        name: name.to_owned(),
        kind: kind.into(),
        start_time_unix_nano: start_ns,
        end_time_unix_nano: start_ns + 500_000 - at as u64 * 10_000,
        attributes: attributes.map(attribute).into(),
        ..Span::default()
    }
}

fn message(service: usize, spans: &[Span]) -> Vec<u8> {
    let attributes = [
        ("service.name", &*format!("service-{service}")),
        ("service.version", "2.11.4"),
        (
            "service.instance.id",
            &format!("service-{service}-7c9d8b6f5-x2x4z"),
        ),
        ("host.name", "node-17.shop.example"),
        ("k8s.namespace.name", "shop"),
        ("telemetry.sdk.name", "opentelemetry"),
        ("telemetry.sdk.language", "rust"),
        ("telemetry.sdk.version", "0.33.1"),
    ];
    let scope = InstrumentationScope {
        name: "shop.instrumentation.http".to_owned(),
        ..InstrumentationScope::default()
    };
    let resource_spans = vec![ResourceSpans {
        resource: Some(Resource {
            attributes: attributes.map(attribute).into(),
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            scope: Some(scope),
            spans: spans.to_vec(),
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    }];
    TracesData { resource_spans }.encode_to_vec()
}
