//! The HTTP endpoints, with etcd's paths, and the rules for browsers.

use super::{Grpc, gateway, health, metrics};
use crate::server::Server;
use crate::server::callers::Client;
use crate::{CLUSTER_VERSION, ETCD_VERSION};
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use quorate::node::http_timeout;
use quorate::process::PageGuard;
use serde_json::json;
use tokio::time::timeout;

/// With `grpc`, the router has the JSON gateway.
pub(super) fn router(server: &Server, grpc: Option<&Grpc>) -> Router {
    let version = json!({
        "etcdserver": ETCD_VERSION,
        "etcdcluster": CLUSTER_VERSION,
        "storage": CLUSTER_VERSION,
    });
    let router = health::router()
        .route("/version", get(|| async move { Json(version) }))
        .route("/metrics", get(expose))
        .route("/debug/vars", get(variables))
        .with_state(server.clone());
    let router = router.merge(grpc.map_or_else(Router::new, |grpc| gateway::router(server, grpc)));
    let router = router.fallback(async || (StatusCode::NOT_FOUND, "404 page not found\n"));
    router.layer(from_fn_with_state(server.clone(), guard))
}

async fn expose(State(server): State<Server>) -> impl IntoResponse {
    (
        [(header::CONTENT_TYPE, "text/plain; version=0.0.4")],
        metrics::text(&server),
    )
}

async fn variables(State(server): State<Server>) -> impl IntoResponse {
    let ((leader, term), applied) = (server.leadership(), server.role.store_status().applied.0);
    let (id, leader) = (
        format!("{:x}", server.id()),
        format!("{:x}", leader.unwrap_or(0)),
    );
    Json(json!({ "raft.status": { "id": id, "term": term, "lead": leader, "applied": applied } }))
}

/// Applies `--host-whitelist`, which keeps pages from reaching a port without TLS through a name of their own, `--cors`,
/// and the header `Grpc-Timeout`. Without a whitelist, a port on loopback refuses the names that a web site can have.
async fn guard(State(server): State<Server>, request: Request, next: Next) -> Response {
    let allows = |list: &[String], name: &str| list.iter().any(|it| it == "*" || it == name);
    let (config, headers) = (&server.config, request.headers());
    let host = headers
        .get(header::HOST)
        .and_then(|it| Authority::try_from(it.as_bytes()).ok());
    let host = request
        .uri()
        .host()
        .or(host.as_ref().map(Authority::host))
        .unwrap_or_default();
    let is_secure = request
        .extensions()
        .get::<Client>()
        .is_some_and(|it| it.is_secure);
    if !is_secure
        && !config.hosts.is_empty()
        && !allows(&config.hosts, host.trim_matches(['[', ']']))
    {
        let why = format!("the host {host:?} is not in --host-whitelist\n");
        return (StatusCode::MISDIRECTED_REQUEST, why).into_response();
    }
    let origin = headers.get(header::ORIGIN);
    let is_from_page = origin.is_some();
    let origin = origin
        .filter(|it| allows(&config.origins, it.to_str().unwrap_or_default()))
        .cloned();
    // A browser sends a simple POST without asking first, and would only hide the answer from the page.
    if is_from_page && origin.is_none() && request.method() == Method::POST {
        return (StatusCode::FORBIDDEN, "the origin is not in --cors\n").into_response();
    }
    if !is_secure
        && config.hosts.is_empty()
        && origin.is_none()
        && let Some(pages) = request.extensions().get::<PageGuard>()
        && let Err(page) = pages.check(request.method().as_str(), |name| headers.get(name))
    {
        let why = format!("{page}. See --host-whitelist and --cors\n");
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    let mut response = match http_timeout(headers) {
        _ if request.method() == Method::OPTIONS => StatusCode::OK.into_response(),
        Some(time) => (timeout(time, next.run(request)).await)
            .unwrap_or_else(|_| gateway::refuse(&gateway::deadline_exceeded())),
        None => next.run(request).await,
    };
    if let Some(origin) = origin {
        response.headers_mut().extend([
            (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (
                header::ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static("POST, GET, OPTIONS"),
            ),
            (
                header::ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static("accept, content-type, authorization"),
            ),
            (header::VARY, HeaderValue::from_static("origin")),
        ]);
    }
    response
}
