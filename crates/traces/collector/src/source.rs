//! The collector as the data source for queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, ReentrantMutexGuard};
use quorate_analysis::{History, Patterns};
use quorate_assembly::{Millis, Phase};
use quorate_query::engine::MetricsCache;
use quorate_query::{
    Live, OpenTrace, QueryMemory, ServiceGraph, Source, SpanMetrics, SpanMetricsSnapshot,
};
use quorate_trace::TraceId;
use quorate_trace::wire::{Refused, Span, encode};
use quorate_trace_store::TraceStore;
use std::time::{Duration, Instant};

use crate::metrics::counted;
use crate::pipeline::{Pipeline, Stage, millis};

/// The shortest time over which a rate is computed.
const RATE_SECONDS_MIN: f64 = 0.5;

/// Traces that are open for less than their quiet window are not listed, nor for less than this time if that is shorter: most
/// are whole before anybody can look at them.
const SETTLING_MAX: Duration = Duration::from_secs(3);

/// How long it takes to seal a trace that is whole.
const SEALING: Duration = Duration::from_millis(500);

/// Answers from the pipeline.
pub(crate) struct Answers {
    pipeline: Arc<Pipeline>,
    rate: Mutex<Rate>,
}

/// The accepted spans when they were last looked at.
struct Rate {
    at: Instant,
    spans: u64,
    per_second: f64,
}

impl Answers {
    pub(crate) fn new(pipeline: Arc<Pipeline>) -> Self {
        Answers {
            rate: Mutex::new(Rate {
                at: Instant::now(),
                spans: 0,
                per_second: 0.0,
            }),
            pipeline,
        }
    }

    /// Waits until there is memory for a view of an open trace.
    fn turn_for(&self, trace: &TraceId) -> Option<ReentrantMutexGuard<'_, ()>> {
        let is_outgrown = self.pipeline.assembly.is_outgrown(trace);
        is_outgrown.then(|| self.pipeline.outgrown_reader.lock())
    }

    /// Visits the traces that have been open for at least `age`. Those from before the start count as old enough.
    fn each_older(&self, age: Duration, each: &mut dyn FnMut(TraceId, &[Span<'_>])) {
        let pipeline = &self.pipeline;
        let Some(&since) = pipeline.serving_since.get() else {
            return;
        };
        let before = Millis(pipeline.now().0.saturating_sub(millis(age))).max(since);
        let waiting = pipeline.assembly.waiting(before, usize::MAX);
        for trace in &waiting {
            let _turn = self.turn_for(trace);
            if let Some(open) = pipeline.assembly.open(trace) {
                let spans = open.spans.iter().map(|span| span.payload.span());
                each(*trace, &spans.collect::<Vec<_>>());
            }
        }
    }

    fn spans_per_second(&self, spans: u64) -> f64 {
        let mut rate = self.rate.lock();
        let seconds = rate.at.elapsed().as_secs_f64();
        if seconds >= RATE_SECONDS_MIN {
            *rate = Rate {
                at: Instant::now(),
                spans,
                per_second: (spans - rate.spans) as f64 / seconds,
            };
        }
        rate.per_second
    }
}

impl Source for Answers {
    fn store(&self) -> &dyn TraceStore {
        &*self.pipeline.store
    }

    fn metrics_cache(&self) -> Option<&MetricsCache> {
        Some(&self.pipeline.metrics_cache)
    }

    fn query_memory(&self) -> &QueryMemory {
        &self.pipeline.query_memory
    }

    fn total_span_metrics(&self) -> (SpanMetricsSnapshot, Vec<String>) {
        (span_metrics(&self.pipeline), Vec::new())
    }

    fn missing_spans(&self) -> Option<String> {
        let reason = "Acknowledged spans may be missing, because the collector is still recovering them from its log.";
        // A node recovers by taking over slots, and the node that asks knows which are not served yet.
        let is_alone = self.pipeline.cluster.get().is_none();
        (is_alone && self.pipeline.stage() == Stage::Recovering).then(|| reason.to_owned())
    }

    fn open(&self, trace: TraceId) -> Option<OpenTrace> {
        let _turn = self.turn_for(&trace);
        let open = self.pipeline.assembly.open(&trace)?;
        let spans: Vec<Span<'_>> = open.spans.iter().map(|span| span.payload.span()).collect();
        Some(OpenTrace {
            spans: encode(&spans),
            phase: phase_name(open.phase),
            age_ms: self.pipeline.now().since(open.began),
        })
    }

    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        let settling = self.pipeline.config.assembly.quiet.min(SETTLING_MAX) + SEALING;
        self.each_older(settling, each);
        true
    }

    fn each_open_if_all_are_kept(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        let keeps_all = self.pipeline.config.sampling.policy.is_empty();
        if keeps_all {
            self.each_older(Duration::ZERO, each);
        }
        keeps_all
    }

    fn live(&self) -> Live {
        let pipeline = &self.pipeline;
        let metrics = &pipeline.metrics;
        let figures = pipeline.assembly.figures(pipeline.now());
        let [complete, timed_out, evicted] = ["complete", "incomplete", "evicted"]
            .map(|verdict| counted(&metrics.traces_sealed, verdict));
        let reasons = Refused::default().by_reason();
        let refused = reasons.map(|(reason, _)| counted(&metrics.spans_refused, reason));
        let accepted_spans = metrics.spans_accepted.get();
        Live {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_s: pipeline.started.elapsed().as_secs(),
            open_traces: figures.traces() as u64,
            open_spans: figures.spans as u64,
            open_bytes: figures.bytes,
            memory_limit_bytes: pipeline.config.assembly.memory.as_u64(),
            oldest_open_ms: figures.oldest_ms,
            phases: BTreeMap::from([
                (phase_name(Phase::Active), figures.active as u64),
                (phase_name(Phase::Collecting), figures.collecting as u64),
                (phase_name(Phase::Sealing), figures.sealing as u64),
            ]),
            accepted_spans,
            refused_spans: refused.iter().sum(),
            duplicate_spans: metrics.spans_duplicate.get(),
            spans_per_second: self.spans_per_second(accepted_spans),
            sealed: complete + timed_out + evicted,
            complete,
            timed_out,
            evicted,
            late: metrics.spans_late.get(),
            dropped_by_sampling: counted(&metrics.traces_sampled, "dropped"),
            log_bytes: pipeline.log.retained_bytes(),
        }
    }

    fn patterns(&self) -> Arc<Patterns> {
        Arc::clone(&self.pipeline.patterns)
    }

    fn history(&self) -> Arc<History> {
        Arc::clone(&self.pipeline.history.read())
    }

    fn span_metrics(&self) -> &SpanMetrics {
        &self.pipeline.span_metrics
    }

    fn service_graph(&self) -> &ServiceGraph {
        &self.pipeline.service_graph
    }
}

/// The span metrics of this node alone.
pub(crate) fn span_metrics(pipeline: &Pipeline) -> SpanMetricsSnapshot {
    let snapshot = pipeline.span_metrics.snapshot();
    snapshot.with_rates(pipeline.started.elapsed())
}

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Active => "active",
        Phase::Collecting => "collecting",
        Phase::Sealing => "sealing",
    }
}
