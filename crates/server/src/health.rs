//! gRPC's standard services for health checking and reflection.

use std::convert::Infallible;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tokio::time::sleep;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};
use tonic_reflection::server::Builder;

use crate::findings::Findings;
use crate::{Error, Service};

/// The interval at which readiness is copied to the health service.
const UPDATE_EVERY: Duration = Duration::from_millis(100);

/// The health of the member. It is reported under the empty name, and under the name of each gRPC service.
pub(crate) struct Health {
    reporter: HealthReporter,
    names: Vec<&'static str>,
}

impl Health {
    pub(crate) fn new(services: &[Service]) -> Self {
        let names = services.iter().flat_map(|service| &service.grpc_names);
        Health {
            reporter: HealthReporter::new(),
            names: names.copied().chain([""]).collect(),
        }
    }

    /// The health service, and both versions of the reflection service: many clients know only `v1alpha`.
    pub(crate) fn routes(&self, services: &[Service]) -> Result<Routes, Error> {
        let reflection = || {
            let descriptors = services.iter().flat_map(|service| &service.descriptors);
            let descriptors = descriptors.chain([&tonic_health::pb::FILE_DESCRIPTOR_SET]);
            descriptors.fold(Builder::configure(), |builder, encoded| {
                builder.register_encoded_file_descriptor_set(encoded)
            })
        };
        let invalid = || Error::service("gRPC reflection");
        let health = HealthService::from_health_reporter(self.reporter.clone());
        let unknown = Routes::from(axum::Router::new().fallback(unknown_route));
        Ok(unknown
            .add_service(HealthServer::new(health))
            .add_service(reflection().build_v1().map_err(invalid())?)
            .add_service(reflection().build_v1alpha().map_err(invalid())?))
    }

    pub(crate) async fn set(&self, status: ServingStatus) {
        for name in &self.names {
            self.reporter.set_service_status(name, status).await;
        }
    }

    /// Keeps the status equal to the member's readiness. The status must be `NOT_SERVING` before.
    pub(crate) async fn follow(&self, findings: &Findings) -> Infallible {
        let mut was_ready = false;
        loop {
            let is_ready = findings.check_ready().is_ok();
            if is_ready != was_ready {
                was_ready = is_ready;
                self.set(match is_ready {
                    true => ServingStatus::Serving,
                    false => ServingStatus::NotServing,
                })
                .await;
            }
            sleep(UPDATE_EVERY).await;
        }
    }
}

/// gRPC reports an unknown method with HTTP status 200, which any other client would take for success.
async fn unknown_route(request: HeaderMap) -> Response {
    let content_type = request.get(header::CONTENT_TYPE);
    match content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        true => tonic::Status::unimplemented("").into_http(),
        false => StatusCode::NOT_FOUND.into_response(),
    }
}
