//! `POST /api/quorate/files`: the traces of an uploaded file, analysed like stored ones. Nothing is stored.
//!
//! Without parameters the answer lists the summaries of the file's traces. With `trace=ID` it is that of `traces/{id}`.
//! As on the command line, spans are compared with the other spans of the file, and links are followed within it.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use quorate_analysis::{History, Patterns, times};
use quorate_trace::wire::{Span, SpanKind, encode};
use quorate_trace::{TraceId, Verdict};
use quorate_trace_store::{
    Base, Expired, Figures, Found, Fragment, Query, Retention, StoreError, Stored, Summary,
    TagKeys, TraceStore,
};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::search::SummaryView;
use super::{Failed, as_json, trace};
use crate::error::Error;
use crate::file::{FORMATS, TraceFile};
use crate::memory::QueryMemory;
use crate::metrics::{ServiceGraph, SpanMetrics};
use crate::parameters::{Parameters, now_ns, trace_id};
use crate::source::{Asker, Limits, Live, OpenTrace, Source};
use crate::summary::of_open;

/// The largest file, before and after decompression, if the memory for queries allows it.
const FILE_BYTES_MAX: usize = 32 << 20;

/// The time in which a file must arrive.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The process reads one file at a time, because that takes several times the file's size in memory.
static TURN: Semaphore = Semaphore::const_new(1);

pub(super) async fn analyse(
    State(asker): State<Asker>,
    parameters: Parameters,
    body: Body,
) -> Result<Response, Failed> {
    let wanted = parameters.get("trace").map(trace_id).transpose()?;
    let Ok(Ok(turn)) = timeout(asker.limits.wait, TURN.acquire()).await else {
        return Err(Error::Busy.into());
    };
    let bytes_max = bytes_max(asker.memory());
    let Ok(content) = timeout(UPLOAD_TIMEOUT, to_bytes(body, bytes_max)).await else {
        let reason = format!("the file did not arrive within {UPLOAD_TIMEOUT:?}");
        return Err(Failed(StatusCode::REQUEST_TIMEOUT, reason));
    };
    let content = content.map_err(|_| {
        let mebibytes = bytes_max >> 20;
        let reason = format!("the file is incomplete or has more than {mebibytes} MiB; use `quorate trace import` for large files");
        Failed(StatusCode::PAYLOAD_TOO_LARGE, reason)
    })?;
    let answer = asker.ask(move |collector, limits| {
        let _turn = turn;
        answer(collector, limits, content.into(), wanted)
    });
    Ok(answer.await?)
}

fn bytes_max(memory: &QueryMemory) -> usize {
    FILE_BYTES_MAX.min(memory.answer_bytes())
}

fn answer(
    collector: &dyn Source,
    limits: &Limits,
    content: Vec<u8>,
    wanted: Option<TraceId>,
) -> Result<Response, Error> {
    let invalid = |reason| Error::Parameter {
        name: "file",
        reason,
    };
    let memory = collector.query_memory();
    memory.enlarge(limits.wait)?;
    let file = TraceFile::parse_within(content, bytes_max(memory) as u64);
    let TraceFile {
        batch,
        mut warnings,
    } = file.map_err(|error| invalid(error.to_string()))?;
    if batch.is_empty() {
        return Err(invalid(format!(
            "it holds no spans that can be read; {FORMATS}"
        )));
    }
    if batch.refused().total() > 0 {
        warnings.push(format!("spans were left out: {}", batch.refused()));
    }
    let mut history = History::default();
    let mut traces: HashMap<TraceId, Vec<Span<'_>>> = HashMap::new();
    for span in batch.spans() {
        history.observe(&span);
        traces.entry(span.trace_id).or_default().push(span);
    }
    let encoded = traces.iter().map(|(id, spans)| (*id, encode(spans)));
    let source = Uploaded {
        traces: encoded.collect(),
        patterns: collector.patterns(),
        history: Arc::new(history),
        metrics: SpanMetrics::new(0),
        graph: ServiceGraph::new(0),
        memory: memory.clone(),
    };
    if let Some(id) = wanted {
        return trace::answer(&source, limits, id, "");
    }
    let mut traces = Vec::from_iter(traces);
    traces.sort_by_cached_key(|(id, spans)| Reverse((times::extent(spans), *id)));
    let all = traces.len();
    if all > limits.traces {
        warnings.push(format!(
            "only the newest {} of the file's {all} traces are listed",
            limits.traces
        ));
        traces.truncate(limits.traces);
    }
    let summaries = traces
        .iter()
        .map(|(id, spans)| summary(&source, *id, spans));
    let summaries: Vec<Summary> = summaries.collect();
    let views = Vec::from_iter(summaries.iter().map(SummaryView::from));
    let listed = json!({"traces": views, "examined": all, "warnings": warnings});
    Ok(as_json(listed.to_string()))
}

/// The summary of a trace of which no more spans can arrive.
fn summary(source: &Uploaded, id: TraceId, spans: &[Span<'_>]) -> Summary {
    let mut summary = of_open(source, id, spans, now_ns());
    summary.revision = 1;
    if summary.completeness.roots > 0 && summary.completeness.missing_count == 0 {
        summary.completeness.verdict = Verdict::Complete;
    }
    summary
}

/// A file as the source of a query. Its traces are open, and its store is empty.
struct Uploaded {
    traces: HashMap<TraceId, bytes::Bytes>,
    patterns: Arc<Patterns>,
    history: Arc<History>,
    metrics: SpanMetrics,
    graph: ServiceGraph,
    memory: QueryMemory,
}

impl Source for Uploaded {
    fn store(&self) -> &dyn TraceStore {
        &EmptyStore
    }

    fn open(&self, trace: TraceId) -> Option<OpenTrace> {
        self.traces.get(&trace).map(|spans| OpenTrace {
            spans: spans.clone(),
            phase: "file",
            age_ms: 0,
        })
    }

    fn query_memory(&self) -> &QueryMemory {
        &self.memory
    }

    fn live(&self) -> Live {
        Live::default()
    }

    fn patterns(&self) -> Arc<Patterns> {
        Arc::clone(&self.patterns)
    }

    fn history(&self) -> Arc<History> {
        Arc::clone(&self.history)
    }

    fn span_metrics(&self) -> &SpanMetrics {
        &self.metrics
    }

    fn service_graph(&self) -> &ServiceGraph {
        &self.graph
    }
}

struct EmptyStore;

impl TraceStore for EmptyStore {
    fn put(&self, _: &[Fragment]) -> Result<(), StoreError> {
        Err(std::io::Error::from(std::io::ErrorKind::Unsupported).into())
    }

    fn base(&self, _: TraceId) -> Result<Option<Base>, StoreError> {
        Ok(None)
    }

    fn get(&self, _: TraceId) -> Result<Option<Stored>, StoreError> {
        Ok(None)
    }

    fn search(&self, _: &Query) -> Result<Found, StoreError> {
        Ok(Found::default())
    }

    fn services(&self) -> Vec<String> {
        Vec::new()
    }

    fn operations(&self, _: &str, _: Option<SpanKind>) -> Vec<(String, SpanKind)> {
        Vec::new()
    }

    fn tag_keys(&self) -> Result<TagKeys, StoreError> {
        Ok(TagKeys::default())
    }

    fn tag_values(&self, _: &str) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }

    fn figures(&self) -> Figures {
        Figures::default()
    }

    fn expire(&self, _: &Retention) -> Result<Expired, StoreError> {
        Ok(Expired::default())
    }
}
