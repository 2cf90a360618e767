//! The signals that are not stored here: metrics, logs and profiles.

/// The OTLP signals other than traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signal {
    Metrics,
    Logs,
    Profiles,
}

impl Signal {
    pub(crate) const ALL: [Signal; 3] = [Signal::Metrics, Signal::Logs, Signal::Profiles];

    /// The name used in paths and in metric labels.
    pub const fn name(self) -> &'static str {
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
