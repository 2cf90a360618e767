//! Exports [Quorate's spans](quorate_process::spans) over OTLP, with OpenTelemetry's SDK.
//!
//! A program without a tracer of its own starts an [`Export`], and adds its [layer](Export::layer) to the subscriber. A program
//! that already uses `tracing-opentelemetry` 0.34 only calls [`propagate`].
//!
//! Spans wait in a bounded queue for a thread of their own, so a backend that is down or slow delays no request.

#![warn(missing_docs)]

mod counted;
mod exporter;
mod propagation;
mod resource;
mod variables;

use counted::Counted;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use propagation::{Ids, OpenTelemetry, UnlessDecided};
use quorate_process::spans::set_propagator;
use std::time::Duration;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;
use variables::{setting, variable};

/// The time for which the end of an export waits for the backend.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Passes the context of your own `tracing-opentelemetry` layer on to members and from clients. Returns false if the process
/// already has a [propagator](quorate_process::spans::Propagator).
pub fn propagate() -> bool {
    let sampler = Sampler::ParentBased(Box::new(Sampler::AlwaysOn));
    set_propagator(OpenTelemetry { sampler })
}

/// The settings that take precedence over OpenTelemetry's variables, and the defaults.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The `service.name`, unless the variables have one.
    pub default_service: String,
    /// Further attributes of the resource, unless the variables have them.
    pub default_attributes: Vec<(&'static str, String)>,
    /// Further attributes of the resource, which replace those of the variables.
    pub attributes: Vec<(&'static str, String)>,
    /// The URL of a backend that takes OTLP over gRPC.
    pub grpc_endpoint: Option<String>,
    /// The share of the requests without a parent that are sampled. The others follow their parent. Elections are always kept.
    pub sampled_share: Option<f64>,
}

impl Options {
    /// Leaves everything but the default name of the service to the variables.
    pub fn new(default_service: impl Into<String>) -> Self {
        Options {
            default_service: default_service.into(),
            default_attributes: Vec::new(),
            attributes: Vec::new(),
            grpc_endpoint: None,
            sampled_share: None,
        }
    }
}

/// Why an export cannot start.
#[derive(Debug, thiserror::Error)]
#[error("cannot export spans: {0}")]
pub struct StartError(String);

/// A running export. Dropping it sends the waiting spans, for at most two seconds.
#[derive(Debug)]
pub struct Export(SdkTracerProvider);

impl Export {
    /// Whether the variables ask for an export: they name an endpoint or an exporter, and do not turn it off.
    pub fn is_configured() -> bool {
        let is_named = match variable("OTEL_TRACES_EXPORTER") {
            Some(names) => !names.trim().eq_ignore_ascii_case("none"),
            None => setting("ENDPOINT").is_some(),
        };
        is_named && !variable("OTEL_SDK_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    }

    /// Starts the export, and sets the process's propagator. No connection is made yet. This does not ask [`Export::is_configured`].
    ///
    /// # Errors
    ///
    /// If a setting is invalid, or a certificate cannot be read.
    pub fn start(options: Options) -> Result<Self, StartError> {
        variables::check_export().map_err(StartError)?;
        if options.grpc_endpoint.is_none() {
            variables::check_exporter().map_err(StartError)?;
        }
        let exporter = exporter::Exporter::new(options.grpc_endpoint.as_deref());
        let exporter = exporter.map_err(|error| StartError(error.to_string()))?;
        let (for_roots, follows_parent) = match options.sampled_share {
            Some(share) => (Sampler::TraceIdRatioBased(share), true),
            None => variables::sampler().map_err(StartError)?,
        };
        let keeps_elections = !matches!(for_roots, Sampler::AlwaysOff);
        let sampler = match follows_parent {
            true => Sampler::ParentBased(Box::new(for_roots)),
            false => for_roots,
        };
        let provider = SdkTracerProvider::builder()
            .with_span_processor(Counted::new(exporter))
            .with_sampler(UnlessDecided {
                sampler: sampler.clone(),
                keeps_elections,
            })
            .with_id_generator(Ids)
            .with_resource(resource::resource(options))
            .build();
        set_propagator(OpenTelemetry { sampler });
        Ok(Export(provider))
    }

    /// The layer that exports the spans of a subscriber. Its filter must let `quorate::spans=debug` pass.
    pub fn layer<S>(&self) -> Box<dyn Layer<S> + Send + Sync>
    where
        S: Subscriber + Send + Sync + for<'a> LookupSpan<'a>,
    {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("quorate"))
            .with_location(false)
            .with_threads(false)
            .with_target(false)
            .with_tracked_inactivity(false)
            .boxed()
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        // The exporter logs a failure only after its retries, which can take longer than this wait.
        if self.0.shutdown_with_timeout(FLUSH_TIMEOUT).is_err() {
            tracing::warn!("the last spans are dropped, because the backend has not accepted them");
        }
    }
}
