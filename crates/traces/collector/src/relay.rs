//! The destinations of metrics and logs: the sections `[relay.metrics]` and `[relay.logs]`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{HeaderMap, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_export::forward::{self, ForwardError, Protocol, Relay};
use quorate_intake::{Destination, Sending, Signal, Stats};
use serde::Deserialize;

use crate::config::{ConfigError, ForwardProtocol};

/// The backends to which OTLP metrics and logs are passed on. A signal without one is dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct RelaySettings {
    /// The backend for metrics.
    pub metrics: Option<RelayDestination>,
    /// The backend for logs.
    pub logs: Option<RelayDestination>,
}

/// The OTLP backend for one signal.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RelayDestination {
    /// `http://host:4317` for gRPC. Over HTTP, an address without a path gets `/v1/metrics` or `/v1/logs`.
    pub endpoint: String,
    /// `grpc` or `http`.
    #[serde(default)]
    pub protocol: ForwardProtocol,
    /// Compress with gzip.
    #[serde(default)]
    pub gzip: bool,
    /// Headers sent with each request, such as `authorization`. A value may contain `${env:NAME}` or `${file:PATH}`.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// How long the backend may take for an answer.
    #[serde(default = "timeout", deserialize_with = "crate::duration::deserialize")]
    pub timeout: Duration,
}

/// SDKs wait for ten seconds, and should get the reason before they give up.
fn timeout() -> Duration {
    Duration::from_secs(8)
}

impl RelayDestination {
    /// A destination with the defaults of the other keys.
    pub fn new(endpoint: impl Into<String>, protocol: ForwardProtocol) -> Self {
        RelayDestination {
            endpoint: endpoint.into(),
            protocol,
            gzip: false,
            headers: BTreeMap::new(),
            timeout: timeout(),
        }
    }
}

/// The clients of the configured destinations.
pub struct Relays(Vec<Backend>);

struct Backend {
    signal: Signal,
    protocol: Protocol,
    relay: Relay,
    /// Set while the latest request got no answer, or a [refusal] that is not about its contents. Clients do not get this text.
    problem: Mutex<Option<String>>,
}

impl Relays {
    /// Validates the settings. Nothing connects before the first request.
    pub fn new(settings: &RelaySettings) -> Result<Self, ConfigError> {
        let metrics = settings
            .metrics
            .iter()
            .map(|wanted| Backend::new(Signal::Metrics, wanted, Relay::of_metrics));
        let logs = settings
            .logs
            .iter()
            .map(|wanted| Backend::new(Signal::Logs, wanted, Relay::of_logs));
        metrics.chain(logs).collect::<Result<_, _>>().map(Relays)
    }

    pub(crate) fn destination(&self, signal: Signal) -> Option<&dyn Destination> {
        let backend = self.0.iter().find(|backend| backend.signal == signal)?;
        Some(backend)
    }

    pub(crate) fn signals(&self) -> impl Iterator<Item = Signal> {
        self.0.iter().map(|backend| backend.signal)
    }

    /// One text for each signal whose requests are failing.
    pub(crate) fn problems(&self, stats: &Stats) -> Vec<String> {
        let describe = |backend: &Backend| {
            let (failing, name) = (stats.failing(Some(backend.signal))?, backend.signal.name());
            let cause = backend.problem.lock().as_ref().map(|it| format!("; {it}"));
            let cause = cause.unwrap_or_default();
            Some(format!(
                "requests for [relay.{name}] are failing; {failing}{cause}"
            ))
        };
        self.0.iter().filter_map(describe).collect()
    }
}

impl Backend {
    fn new(
        signal: Signal,
        wanted: &RelayDestination,
        open: fn(&forward::Config) -> Result<Relay, ForwardError>,
    ) -> Result<Self, ConfigError> {
        let invalid =
            |problem: String| ConfigError::Invalid(format!("relay.{}: {problem}", signal.name()));
        if wanted.timeout.is_zero() {
            return Err(invalid("timeout must be more than zero".to_owned()));
        }
        let protocol = match wanted.protocol {
            ForwardProtocol::Grpc => Protocol::Grpc,
            ForwardProtocol::Http => Protocol::Http,
        };
        let config = forward::Config {
            gzip: wanted.gzip,
            headers: crate::secrets::expand(&wanted.headers).map_err(invalid)?,
            timeout: wanted.timeout,
            ..forward::Config::new(&wanted.endpoint, protocol)
        };
        Ok(Backend {
            signal,
            protocol,
            relay: open(&config).map_err(|error| invalid(error.to_string()))?,
            problem: Mutex::new(None),
        })
    }
}

/// The status of a response that points to a wrong address or wrong credentials, which only the operator can fix.
fn refusal(response: &Response<Bytes>) -> Option<String> {
    let code = response.headers().get("grpc-status");
    match (response.status().as_u16(), code.map(|it| it.as_bytes())) {
        (status @ (300..=399 | 401 | 403..=405 | 501), _) => Some(format!("status {status}")),
        (_, Some(b"7")) => Some("PERMISSION_DENIED".to_owned()),
        (_, Some(b"12")) => Some("UNIMPLEMENTED".to_owned()),
        (_, Some(b"16")) => Some("UNAUTHENTICATED".to_owned()),
        _ => None,
    }
}

impl Destination for Backend {
    fn is_grpc(&self) -> bool {
        self.protocol == Protocol::Grpc
    }

    fn send(&self, message: Bytes, headers: HeaderMap) -> Sending<'_> {
        Box::pin(async move {
            let (response, name) = (self.relay.send(message, headers).await, self.signal.name());
            let problem = match &response {
                Ok(response) => refusal(response).map(|status| {
                    let advice = self.relay.advice(response.status());
                    format!("the destination for {name} refuses requests with {status}; check the endpoint and the headers{advice}")
                }),
                Err(error) => Some(format!(
                    "the destination for {name} does not answer, so clients are asked to retry: {error}"
                )),
            };
            let before = std::mem::replace(&mut *self.problem.lock(), problem.clone());
            match (before, problem) {
                (None, Some(problem)) => tracing::warn!("{problem}"),
                (Some(_), None) => tracing::info!("the destination for {name} works again"),
                _ => {}
            }
            response
        })
    }
}
