//! The data source of queries: this crate's interface to the collector.

use quorate_process::task;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_analysis::{History, Patterns};
use quorate_trace::TraceId;
use quorate_trace::wire::Span;
use quorate_trace_store::TraceStore;
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::engine::{self, EngineError, MetricsCache, Partial, Request, Share};
use crate::error::Error;
use crate::memory::{self, QueryMemory};
use crate::metrics::{SavedServiceGraph, ServiceGraph, SpanMetrics, SpanMetricsSnapshot};

/// The data source of queries. Its methods may block on disk I/O.
pub trait Source: Send + Sync + 'static {
    /// Sealed traces.
    fn store(&self) -> &dyn TraceStore;

    /// The part of a trace that is not sealed yet.
    fn open(&self, trace: TraceId) -> Option<OpenTrace>;

    /// Calls `each` with open traces and their spans so far. Traces that began very recently may be left out, as more
    /// spans are expected. Returns `false` if there were too many to visit all the others.
    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        let _ = each;
        true
    }

    /// If sampling drops no trace, calls `each` with all open traces, however new, and returns `true`. Metrics then count a
    /// span as soon as it has arrived. The default does nothing and returns `false`.
    fn each_open_if_all_are_kept(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        let _ = each;
        false
    }

    /// Answers a request of the query engine. Every search, metrics query, list of names and read of a trace comes
    /// through this method. The default evaluates the request on this source's own traces; a cluster asks its nodes and
    /// merges their results.
    ///
    /// # Errors
    ///
    /// If there is no result at all. A result that lacks some traces has a [warning](Partial::warn) instead.
    fn evaluate(&self, request: &Request) -> Result<Partial, EngineError> {
        engine::evaluate(self, request, Share::default())
    }

    /// The cache in which metrics queries keep their results for parts of the store. By default there is none.
    #[doc(hidden)]
    fn metrics_cache(&self) -> Option<&MetricsCache> {
        None
    }

    /// The memory budget of queries. By default, all sources of the process share one of 3 GiB.
    #[doc(hidden)]
    fn query_memory(&self) -> &QueryMemory {
        &memory::DEFAULT
    }

    /// If acknowledged spans are neither open nor stored at the moment: a sentence that says why. Every answer is then partial.
    fn missing_spans(&self) -> Option<String> {
        None
    }

    /// The time after which a query returns what it has found so far, as a partial answer. The default is 20 seconds,
    /// which is less than Grafana waits.
    fn time_limit(&self) -> Duration {
        Duration::from_secs(20)
    }

    /// The collector's current status.
    fn live(&self) -> Live;

    /// Patterns that define faults.
    fn patterns(&self) -> Arc<Patterns>;

    /// The latency history of operations.
    fn history(&self) -> Arc<History>;

    /// Rates, errors and durations of operations.
    fn span_metrics(&self) -> &SpanMetrics;

    /// Calls between services.
    fn service_graph(&self) -> &ServiceGraph;

    /// The span metrics that queries report, and a warning for each part that is missing. A cluster adds up those of
    /// its nodes.
    fn total_span_metrics(&self) -> (SpanMetricsSnapshot, Vec<String>) {
        (self.span_metrics().snapshot(), Vec::new())
    }

    /// The service graph that queries report, and a warning for each part that is missing. A cluster adds up those of
    /// its nodes.
    fn total_service_graph(&self) -> (SavedServiceGraph, Vec<String>) {
        (self.service_graph().saved(), Vec::new())
    }

    /// The id of the collector in its cluster, if it has one. [`Source::live`] describes only this node.
    fn node(&self) -> Option<u32> {
        None
    }
}

/// The part of a trace that is not sealed yet.
#[derive(Clone, Debug)]
pub struct OpenTrace {
    /// OTLP `TracesData` of its spans.
    pub spans: Bytes,
    /// `active`, `collecting` or `sealing`.
    pub phase: &'static str,
    /// Milliseconds since the first of these spans arrived.
    pub age_ms: u64,
}

/// The collector's current status. Counters reset at a restart.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Live {
    /// Version of the collector.
    pub version: String,
    /// Seconds since the collector started.
    pub uptime_s: u64,
    /// Traces that are not sealed.
    pub open_traces: u64,
    /// Spans of open traces.
    pub open_spans: u64,
    /// Bytes of open traces in memory.
    pub open_bytes: u64,
    /// The memory limit for open traces.
    pub memory_limit_bytes: u64,
    /// Milliseconds since the first span of the oldest open trace arrived.
    pub oldest_open_ms: u64,
    /// Open traces by phase.
    pub phases: BTreeMap<&'static str, u64>,
    pub accepted_spans: u64,
    pub refused_spans: u64,
    /// Accepted spans that were duplicates.
    pub duplicate_spans: u64,
    /// Recent rate of accepted spans. The collector averages it since the previous reading, over 0.5 s at least.
    pub spans_per_second: f64,
    /// Revisions of traces sealed.
    pub sealed: u64,
    /// Revisions sealed as complete.
    pub complete: u64,
    /// Revisions sealed as incomplete at their deadline.
    pub timed_out: u64,
    /// Revisions sealed early because memory was short.
    pub evicted: u64,
    /// Spans that arrived after their trace was sealed.
    pub late: u64,
    /// Traces that sampling dropped.
    pub dropped_by_sampling: u64,
    /// Bytes of the durable log.
    pub log_bytes: u64,
}

/// Resource limits for queries.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of concurrent queries, each on its own thread.
    pub concurrent: usize,
    /// Maximum time that a query waits for its turn.
    pub wait: Duration,
    /// Maximum number of traces that a search returns.
    pub traces: usize,
    /// Maximum bytes of OTLP that one response is built from.
    pub answer_bytes: usize,
    /// Maximum number of linked traces loaded to find the causes of one trace's faults.
    pub linked_traces: usize,
    /// Maximum number of traces on each side of an incident. Searches consider all traces, within [`Source::time_limit`].
    pub traces_read: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            concurrent: 8,
            wait: Duration::from_secs(5),
            traces: 1_500,
            answer_bytes: 256 << 20,
            linked_traces: 8,
            traces_read: 5_000,
        }
    }
}

/// Asks the source on threads that may block, a bounded number at once.
#[derive(Clone)]
pub(crate) struct Asker {
    source: Arc<dyn Source>,
    turns: Arc<Semaphore>,
    pub(crate) limits: Limits,
}

impl Asker {
    pub(crate) fn new(source: Arc<dyn Source>, limits: Limits) -> Self {
        Asker {
            source,
            turns: Arc::new(Semaphore::new(limits.concurrent.max(1))),
            limits,
        }
    }

    pub(crate) fn memory(&self) -> &QueryMemory {
        self.source.query_memory()
    }

    /// Runs `work` when its turn comes. A client that has gone does not free the turn: the work goes on
    /// until it is done, and is counted as long.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Source, &Limits) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let turn = tokio::time::timeout(self.limits.wait, self.turns.clone().acquire_owned());
        let Ok(Ok(turn)) = turn.await else {
            return Err(Error::Busy);
        };
        let (source, limits) = (self.source.clone(), self.limits);
        let worked = task::spawn_blocking(move || {
            let _turn = turn;
            let _running = source.query_memory().running();
            work(&*source, &limits)
        });
        worked
            .await
            .unwrap_or_else(|error| Err(Error::Internal(error.to_string())))
    }
}
