//! Collectors with real stores, alone and as a cluster that talks through the engine's encoded messages.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use quorate_analysis::{Faults, History, Patterns};
use quorate_query::engine::{self, EngineError, MetricsCache, Partial, Share};
use quorate_query::{Limits, Live, OpenTrace, QueryMemory, ServiceGraph, Source, SpanMetrics};
use quorate_trace::wire::{Batch, Span, encode};
use quorate_trace::{Completeness, TraceId, Verdict};
use quorate_trace_store::{EmbeddedStore, Fragment, Summary, TraceStore};
use tempfile::TempDir;
use tower::ServiceExt;

use crate::double::Answer;

/// One collector.
pub(crate) struct Node {
    store: EmbeddedStore,
    open: Mutex<Vec<Arc<Batch>>>,
    pub(crate) time_limit: Duration,
    pub(crate) cache: Option<MetricsCache>,
    pub(crate) memory: QueryMemory,
    metrics: SpanMetrics,
    graph: ServiceGraph,
    _directory: TempDir,
}

pub(crate) fn scan(otlp: Bytes) -> Batch {
    Batch::scan(otlp, &Default::default()).unwrap()
}

/// The revision of a trace that adds the spans from position `from` on.
pub(crate) fn fragment(spans: &[Span<'_>], from: usize, revision: u32) -> Fragment {
    let completeness = Completeness {
        verdict: Verdict::Complete,
        spans: spans.len() as u32,
        roots: 1,
        missing: Vec::new(),
        missing_count: 0,
    };
    let trace_id = spans[0].trace_id;
    let summary = Summary::of_open(trace_id, spans, completeness.clone(), &Faults::default(), 0);
    let new = &spans[from..];
    Fragment {
        trace_id,
        revision,
        completeness,
        decision: summary.decision.clone(),
        summary,
        ids: new.iter().map(|span| (span.key(), span.parent)).collect(),
        spans: encode(new),
    }
}

impl Node {
    pub(crate) fn new() -> Node {
        let directory = tempfile::tempdir().unwrap();
        Node {
            store: EmbeddedStore::open(directory.path()).unwrap(),
            open: Mutex::default(),
            time_limit: Duration::from_secs(3_600),
            cache: Some(MetricsCache::new(16 << 20)),
            memory: QueryMemory::new(3 << 30),
            metrics: SpanMetrics::default(),
            graph: ServiceGraph::default(),
            _directory: directory,
        }
    }

    /// A collector that has sealed and indexed these traces.
    pub(crate) fn with(traces: impl IntoIterator<Item = Bytes>) -> Node {
        let node = Node::new();
        let whole = |otlp| fragment(&scan(otlp).spans().collect::<Vec<_>>(), 0, 1);
        node.put(&traces.into_iter().map(whole).collect::<Vec<_>>());
        node.index();
        node
    }

    pub(crate) fn put(&self, fragments: &[Fragment]) {
        self.store.put(fragments).unwrap();
    }

    pub(crate) fn index(&self) {
        let deadline = Instant::now() + Duration::from_secs(3_600);
        self.store.build_index(deadline).unwrap();
    }

    /// Adds a trace that has been open for a minute.
    pub(crate) fn add_open(&self, otlp: Bytes) {
        self.open.lock().unwrap().push(Arc::new(scan(otlp)));
    }
}

/// Nodes of which the first one is asked.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The node that evaluates a stored trace.
    pub(crate) assignment: fn(TraceId) -> usize,
    pub(crate) unreachable: Option<usize>,
}

pub(crate) const UNREACHABLE: &str = "A node is unreachable.";

impl Cluster {
    pub(crate) fn of(node: Node) -> Cluster {
        Cluster {
            nodes: vec![node],
            assignment: |_| 0,
            unreachable: None,
        }
    }

    pub(crate) fn router(self, limits: Limits) -> Router {
        quorate_query::router(Arc::new(self), limits)
    }
}

impl Source for Node {
    fn store(&self) -> &dyn TraceStore {
        &self.store
    }

    fn metrics_cache(&self) -> Option<&MetricsCache> {
        self.cache.as_ref()
    }

    fn query_memory(&self) -> &QueryMemory {
        &self.memory
    }

    fn open(&self, trace: TraceId) -> Option<OpenTrace> {
        let open = self.open.lock().unwrap();
        let batch = open.iter().find(|one| one.span(0).trace_id == trace)?;
        Some(OpenTrace {
            spans: batch.body().clone(),
            phase: "collecting",
            age_ms: 60_000,
        })
    }

    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        let open = self.open.lock().unwrap().clone();
        for batch in &open {
            each(batch.span(0).trace_id, &batch.spans().collect::<Vec<_>>());
        }
        true
    }

    fn time_limit(&self) -> Duration {
        self.time_limit
    }

    fn live(&self) -> Live {
        Live::default()
    }

    fn patterns(&self) -> Arc<Patterns> {
        Arc::default()
    }

    fn history(&self) -> Arc<History> {
        Arc::default()
    }

    fn span_metrics(&self) -> &SpanMetrics {
        &self.metrics
    }

    fn service_graph(&self) -> &ServiceGraph {
        &self.graph
    }
}

impl Source for Cluster {
    fn total_service_graph(&self) -> (quorate_query::SavedServiceGraph, Vec<String>) {
        let gaps = self.unreachable.map(|_| UNREACHABLE.to_owned());
        (self.service_graph().saved(), Vec::from_iter(gaps))
    }

    fn evaluate(&self, request: &engine::Request) -> Result<Partial, EngineError> {
        let mut all = Partial::default();
        for (number, node) in self.nodes.iter().enumerate() {
            if self.unreachable == Some(number) {
                all.warn(UNREACHABLE);
                continue;
            }
            let request = engine::Request::from_bytes(&request.to_bytes())?;
            let is_assigned = |trace| (self.assignment)(trace) == number;
            let name = number.to_be_bytes();
            // Only sums need shares that do not overlap.
            let share = match request.is_additive() {
                true => Share::default().stored_as(&name, &is_assigned),
                false => Share::default(),
            };
            let part = engine::evaluate(node, &request, share)?;
            all.merge(Partial::from_bytes(&part.to_bytes())?);
        }
        Ok(all)
    }

    fn store(&self) -> &dyn TraceStore {
        unreachable!("queries reach traces through the engine")
    }

    fn open(&self, _: TraceId) -> Option<OpenTrace> {
        unreachable!("queries reach traces through the engine")
    }

    fn time_limit(&self) -> Duration {
        self.nodes[0].time_limit
    }

    fn live(&self) -> Live {
        Live::default()
    }

    fn patterns(&self) -> Arc<Patterns> {
        Arc::default()
    }

    fn history(&self) -> Arc<History> {
        Arc::default()
    }

    fn span_metrics(&self) -> &SpanMetrics {
        &self.nodes[0].metrics
    }

    fn service_graph(&self) -> &ServiceGraph {
        &self.nodes[0].graph
    }
}

pub(crate) fn router_of(node: Node) -> Router {
    quorate_query::router(Arc::new(node), Limits::default())
}

pub(crate) async fn send(router: &Router, request: Request<Body>) -> Answer {
    let (parts, body) = router.clone().oneshot(request).await.unwrap().into_parts();
    Answer {
        status: parts.status,
        headers: parts.headers,
        body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
    }
}

pub(crate) async fn call(router: &Router, path: &str, parameters: &[(&str, &str)]) -> Answer {
    let mut query = form_urlencoded::Serializer::new(String::new());
    let uri = format!("{path}?{}", query.extend_pairs(parameters).finish());
    send(router, Request::get(uri).body(Body::empty()).unwrap()).await
}

/// The JSON of an answer that must succeed.
pub(crate) async fn json(
    router: &Router,
    path: &str,
    parameters: &[(&str, &str)],
) -> serde_json::Value {
    let answer = call(router, path, parameters).await;
    assert_eq!(answer.status, 200, "{parameters:?}: {}", answer.text());
    answer.json()
}

/// Calls a gRPC method that answers with one message. Returns the response and that message.
pub(crate) async fn rpc(
    router: &Router,
    method: &str,
    request: &impl prost::Message,
) -> (Answer, Bytes) {
    let message = request.encode_to_vec();
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let request = Request::post(method).header("content-type", "application/grpc");
    let answer = send(router, request.body(Body::from(frame)).unwrap()).await;
    let message = answer.body.slice(answer.body.len().min(5)..);
    (answer, message)
}
