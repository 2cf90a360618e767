//! Query APIs for traces, and the web page that uses them.
//!
//! [`router`] serves four APIs over HTTP at once:
//!
//! - Jaeger's interface at `/api`, and once more at `/jaeger/api`: its UI and Grafana's Jaeger data source
//!   work unchanged;
//! - Tempo's at `/tempo`, for Grafana's Tempo data source;
//! - Quorate's own at `/api/quorate`, which has what the others have no form for: the verdict on a trace's
//!   completeness, what is missing, clock skew, the critical path, faults and their root causes;
//! - gRPC: `quorate.query.v1.Query` for programs, `jaeger.storage.v2` for Jaeger's query service, and
//!   `tempopb.StreamingQuerier` for Grafana.
//!
//! The web page is at `/`.
//!
//! All APIs use one query [`engine`]. It reads from a [`Source`]: the collector with its store, its open traces and its statistics.
//! Queries run on
//! threads that may block, a bounded number at once ([`Limits`]); further queries wait, and are refused after a
//! timeout.
//!
//! The collector feeds every trace that it seals to [`SpanMetrics`] and [`ServiceGraph`]. [`jaeger_from_json`] and
//! [`jaeger_to_json`] convert the files that Jaeger's UI saves and opens.

pub mod engine;
mod error;
mod examine;
mod file;
mod grpc;
mod incident;
mod jaeger;
mod load;
mod memory;
mod metrics;
mod otlp;
mod own;
mod page;
mod parameters;
mod source;
mod summary;
mod tempo;
mod traceql;
mod view;
mod warnings;

/// Generated from `proto/query.proto`: messages, client and server.
#[allow(clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.query.v1");
}

/// Tempo's streaming interface, generated from `proto/tempo_streaming.proto`: messages, client and server.
#[allow(clippy::all)]
pub mod tempopb {
    tonic::include_proto!("tempopb");
}

/// Jaeger's remote storage, generated from `proto/jaeger_storage.proto`: messages, clients and servers.
#[allow(clippy::all)]
pub mod jaeger_storage {
    tonic::include_proto!("jaeger.storage.v2");
}

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use axum::middleware::{from_fn, map_response, map_response_with_state};
use axum::response::{IntoResponse, Response};
use tonic::codegen::Service;
use tonic::server::NamedService;

pub use file::{FORMATS, FileError, TraceFile};
pub use jaeger::{ImportError, from_json as jaeger_from_json, to_json as jaeger_to_json};
pub use memory::QueryMemory;
pub use metrics::{
    GraphEdge, GraphNode, Link, OTHER, OperationMetrics, SavedServiceGraph, ServiceGraph,
    ServiceGraphReport, SpanMetrics, SpanMetricsSnapshot,
};
pub use source::{Limits, Live, OpenTrace, Source};

use error::Error;
use jaeger_storage::capabilities_server::CapabilitiesServer;
use jaeger_storage::dependency_reader_server::DependencyReaderServer;
use jaeger_storage::trace_reader_server::TraceReaderServer;
use proto::query_server::QueryServer;
use source::Asker;
use tempopb::streaming_querier_server::StreamingQuerierServer;

/// The definitions of all gRPC services of [`router`], as an encoded `FileDescriptorSet`.
pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");

/// The routes of all query APIs and of the web page, for one listener.
pub fn router(source: Arc<dyn Source>, limits: Limits) -> Router {
    let asker = Asker::new(source, limits);
    let storage = jaeger::Storage(asker.clone());
    let own = grpc::Service(asker.clone());
    let streaming = tempo::Streaming(asker.clone());
    let jaeger = jaeger::router().nest("/quorate", own::router());
    let answers = Router::new()
        .nest("/api", jaeger.fallback(jaeger::nothing))
        .nest("/jaeger/api", jaeger::router().fallback(jaeger::nothing))
        .nest("/tempo", tempo::router())
        .layer(from_fn(parameters::track))
        .layer(map_response_with_state(asker.clone(), count_until_sent))
        .layer(map_response(as_data));
    let app = Router::new()
        .merge(answers)
        .merge(page::router())
        .with_state(asker);
    let app = with_grpc(app, QueryServer::new(own));
    let app = with_grpc(app, TraceReaderServer::new(storage.clone()));
    let app = with_grpc(app, DependencyReaderServer::new(storage.clone()));
    let app = with_grpc(app, CapabilitiesServer::new(storage));
    with_grpc(app, StreamingQuerierServer::new(streaming))
}

fn with_grpc<S>(app: Router, service: S) -> Router
where
    S: Service<Request, Error = Infallible> + NamedService + Clone + Send + Sync + 'static,
    S::Response: IntoResponse,
    S::Future: Send + 'static,
{
    app.route_service(&format!("/{}/{{*method}}", S::NAME), service)
}

/// Counts a response against the memory budget, because a client that reads slowly keeps it in memory after the query's turn.
async fn count_until_sent(State(asker): State<Asker>, response: Response) -> Response {
    if response.body().size_hint().exact().is_none() {
        return response;
    }
    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await;
    let body = body.map_err(|error| Error::Internal(error.to_string()));
    match body.and_then(|body| asker.memory().hold(body)) {
        Ok(body) => Response::from_parts(head, Body::from(body)),
        Err(error) => (error.status(), error.to_string()).into_response(),
    }
}

/// An answer holds for the moment only, and is nothing to be run.
async fn as_data(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
