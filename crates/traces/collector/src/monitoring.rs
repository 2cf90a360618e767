//! Endpoints for operators: metrics and health.

use quorate_process::task;
use std::fmt::Write;
use std::sync::Arc;

use axum::Router;
use quorate_access::Access;
use quorate_intake::{Outcome, Transport};
use quorate_process::exposition::{self, Format, Monitored};
use quorate_process::memory;
use quorate_process::metrics::Metrics;

use crate::export::State as Export;
use crate::findings;
use crate::pipeline::Pipeline;
use crate::prepare::PortTls;

/// `/metrics`, `/healthz`, `/readyz` and the routes of the findings.
pub(crate) fn router(pipeline: Arc<Pipeline>, tls: PortTls, access: Option<Access>) -> Router {
    findings::router(&pipeline).merge(exposition::router(Arc::new(Monitoring {
        pipeline,
        tls,
        access,
    })))
}

struct Monitoring {
    pipeline: Arc<Pipeline>,
    tls: PortTls,
    access: Option<Access>,
}

impl Monitored for Monitoring {
    const DEFAULT_FORMAT: Format = Format::Prometheus;

    async fn metrics(self: Arc<Self>) -> String {
        let rendered = task::spawn_blocking(move || {
            let mut process = Metrics::of_process();
            process.certificates(self.tls.by_port().flat_map(|(port, tls)| {
                let validities = tls.validities().into_iter();
                validities.map(move |validity| (port, validity.file, validity.not_after))
            }));
            if let Some(access) = &self.access {
                access.metrics(&mut process);
            }
            findings::metrics(&self.pipeline, &mut process);
            if let Some(outbox) = &self.pipeline.outbox {
                outbox.metrics(&mut process);
            }
            if let Some(region) = &self.pipeline.region {
                region.metrics(&self.pipeline, &mut process);
            }
            process.text() + &render(&self.pipeline)
        });
        rendered.await.unwrap_or_default()
    }

    fn readiness(&self) -> Result<String, String> {
        findings::accepts_spans(&self.pipeline)?;
        Ok(findings::ready_text(&self.pipeline))
    }
}

/// Everything that is counted: the collector's own, then what its spans say about services.
fn render(pipeline: &Pipeline) -> String {
    let gauges = &pipeline.metrics.gauges;
    let figures = pipeline.assembly.figures(pipeline.now());
    gauges.open_traces.set(figures.traces() as i64);
    gauges.open_spans.set(figures.spans as i64);
    gauges.open_bytes.set(figures.bytes as i64);
    gauges.log_bytes.set(pipeline.log.retained_bytes() as i64);
    let store = pipeline.store.figures();
    gauges.store_traces.set(store.traces as i64);
    gauges.store_bytes.set(store.disk_bytes as i64);
    memory(pipeline, &store);
    let forward = pipeline.exports.forward_figures().unwrap_or_default();
    gauges
        .forward_waiting_bytes
        .set(forward.queued_bytes as i64);
    let archive_waiting = pipeline.exports.archive_waiting_bytes();
    gauges.archive_waiting_bytes.set(archive_waiting as i64);
    gauges
        .uptime_seconds
        .set(pipeline.started.elapsed().as_secs_f64());
    let mut text = pipeline.metrics.text();
    // Writing to a string does not fail.
    let _ = requests(pipeline, &mut text);
    let _ = relayed(pipeline, &mut text);
    let _ = budget(pipeline, &mut text);
    let _ = exports(pipeline, &mut text);
    text.push_str(&pipeline.span_metrics.prometheus());
    text.push_str(&pipeline.service_graph.prometheus());
    text
}

/// Everything that takes memory besides open traces; each has a bound.
fn memory(pipeline: &Pipeline, store: &quorate_trace_store::Figures) {
    let gauges = &pipeline.metrics.gauges;
    gauges.requests_bytes.set(pipeline.on_the_way() as i64);
    gauges.held_bytes.set(pipeline.requests.bytes() as i64);
    gauges.store_buffer_bytes.set(store.buffered_bytes as i64);
    gauges.store_cache_bytes.set(store.cached_bytes as i64);
    gauges
        .query_cache_bytes
        .set(pipeline.metrics_cache.bytes() as i64);
    gauges.store_names.set(store.names as i64);
    let history = pipeline.history.read().operations();
    gauges.history_operations.set(history as i64);
    let operations = pipeline.span_metrics.operations();
    gauges.span_metrics_operations.set(operations as i64);
    let edges = pipeline.service_graph.edges_count();
    gauges.service_graph_edges.set(edges as i64);
    let resident = memory::resident_bytes().unwrap_or_default();
    gauges.resident_bytes.set(resident as i64);
}

/// Each export by its name.
fn exports(pipeline: &Pipeline, text: &mut String) -> std::fmt::Result {
    let states = pipeline.exports.states();
    let mut metric = |name: &str, kind: &str, help: &str, value: fn(&Export) -> u64| {
        writeln!(text, "# HELP quorate_export_{name} {help}.")?;
        writeln!(text, "# TYPE quorate_export_{name} {kind}")?;
        for state in &states {
            let (export, value) = (state.name, value(state));
            writeln!(text, "quorate_export_{name}{{export=\"{export}\"}} {value}")?;
        }
        Ok(())
    };
    metric(
        "failing",
        "gauge",
        "1 while the latest attempt of an export (forward, archive) has failed",
        |state| u64::from(state.problem.is_some()),
    )?;
    metric(
        "stored_traces",
        "gauge",
        "Traces that wait in the store, because the queue of the export is full",
        |state| state.stored_traces,
    )?;
    metric(
        "lost_traces_total",
        "counter",
        "Traces that were not exported, because the backend refused them, or they expired while the queue was full",
        |state| state.lost_traces,
    )?;
    metric(
        "rejected_spans_total",
        "counter",
        "Spans that the backend has rejected in a partial success",
        |state| state.rejected_spans,
    )
}

fn budget(pipeline: &Pipeline, text: &mut String) -> std::fmt::Result {
    text.push_str("# HELP quorate_memory_budget_bytes The parts of the memory budget: open_traces, requests, metrics_and_logs, cache, queries.\n");
    text.push_str("# TYPE quorate_memory_budget_bytes gauge\n");
    for (part, bytes) in [
        ("open_traces", pipeline.config.assembly.memory.as_u64()),
        ("requests", pipeline.budget.requests),
        ("metrics_and_logs", pipeline.budget.requests / 4),
        ("cache", pipeline.budget.cache),
        ("queries", pipeline.budget.queries),
    ] {
        writeln!(
            text,
            "quorate_memory_budget_bytes{{part=\"{part}\"}} {bytes}"
        )?;
    }
    let memory = &pipeline.query_memory;
    text.push_str(
        "# HELP quorate_queries_large_total Queries that needed the memory of a large query.\n",
    );
    text.push_str("# TYPE quorate_queries_large_total counter\n");
    writeln!(
        text,
        "quorate_queries_large_total {}",
        memory.large_queries()
    )?;
    text.push_str("# HELP quorate_queries_refused_total Queries and shares that were refused for lack of memory.\n");
    text.push_str("# TYPE quorate_queries_refused_total counter\n");
    writeln!(
        text,
        "quorate_queries_refused_total {}",
        memory.refused_queries()
    )
}

fn relayed(pipeline: &Pipeline, text: &mut String) -> std::fmt::Result {
    text.push_str("# HELP quorate_requests_relayed_total Requests for the destinations of metrics and logs.\n");
    text.push_str("# TYPE quorate_requests_relayed_total counter\n");
    for signal in pipeline.relays.signals() {
        for outcome in Outcome::ALL {
            let requests = pipeline.intake.relayed(signal, outcome);
            let labels = format!(
                "signal=\"{}\",outcome=\"{}\"",
                signal.name(),
                outcome.name()
            );
            writeln!(
                text,
                "quorate_requests_relayed_total{{{labels}}} {requests}"
            )?;
        }
    }
    Ok(())
}

fn requests(pipeline: &Pipeline, text: &mut String) -> std::fmt::Result {
    text.push_str("# HELP quorate_intake_connections Open connections on the OTLP ports, which intake.connections limits.\n");
    text.push_str("# TYPE quorate_intake_connections gauge\n");
    let connections = pipeline.intake.open_connections();
    writeln!(text, "quorate_intake_connections {connections}")?;
    text.push_str("# HELP quorate_requests_total Requests by transport (grpc, http/protobuf, http/json) and outcome (accepted, invalid, busy, unavailable).\n");
    text.push_str("# TYPE quorate_requests_total counter\n");
    for transport in Transport::ALL {
        let snapshot = pipeline.intake.of(transport);
        for outcome in Outcome::ALL {
            writeln!(
                text,
                "quorate_requests_total{{transport=\"{transport}\",outcome=\"{}\"}} {}",
                outcome.name(),
                snapshot.requests[outcome as usize]
            )?;
        }
    }
    text.push_str(
        "# HELP quorate_requests_dropped_total Requests with a signal that has no destination: metrics, logs, profiles.\n",
    );
    text.push_str("# TYPE quorate_requests_dropped_total counter\n");
    for (signal, requests) in pipeline.intake.dropped() {
        writeln!(
            text,
            "quorate_requests_dropped_total{{signal=\"{signal}\"}} {requests}"
        )?;
    }
    Ok(())
}
