//! Metrics, logs and profiles: answered with success and dropped.
//!
//! Several agents, Java's among them, send metrics and logs to wherever traces go unless configured otherwise, and
//! write a warning into their program's log each time that one is refused. This data cannot be stored here, and sending
//! it does no harm. So this server logs the warning instead, once.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Stats;

/// The OTLP signals other than traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Metrics,
    Logs,
    Profiles,
}

impl Signal {
    pub(crate) const ALL: [Signal; 3] = [Signal::Metrics, Signal::Logs, Signal::Profiles];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Signal::Metrics => "metrics",
            Signal::Logs => "logs",
            Signal::Profiles => "profiles",
        }
    }

    /// Of a path of OTLP over HTTP, such as `/v1/metrics`.
    pub(crate) fn of_http(path: &str) -> Option<Self> {
        match path {
            "/v1/metrics" => Some(Signal::Metrics),
            "/v1/logs" => Some(Signal::Logs),
            "/v1development/profiles" => Some(Signal::Profiles),
            _ => None,
        }
    }

    /// Of a gRPC method, such as `/opentelemetry.proto.collector.metrics.v1.MetricsService/Export`.
    pub(crate) fn of_grpc(path: &str) -> Option<Self> {
        let service = path.strip_prefix("/opentelemetry.proto.collector.")?;
        let is_named = |signal: &Signal| service.split('.').next() == Some(signal.name());
        Signal::ALL.into_iter().find(is_named)
    }
}

/// Counts a request that is dropped; the first of its kind is worth a warning.
pub(crate) fn dropped(signal: Signal, stats: &Stats) {
    let counter: &AtomicU64 = &stats.dropped[signal as usize];
    if counter.fetch_add(1, Ordering::Relaxed) > 0 {
        return;
    }
    let name = signal.name();
    tracing::warn!(
        "a client sends {name}, which are dropped: only traces are collected here; \
         OTEL_{}_EXPORTER=none in its environment stops it",
        name.to_uppercase()
    );
}
