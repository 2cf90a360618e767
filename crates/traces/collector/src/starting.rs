//! Answers on the query port while the collector opens its data directory, or waits for its cluster.
//!
//! An orchestrator ends a process whose liveness probe gets no answer, and an operator needs to see what it waits for.

use quorate_process::task::SpawnBoxed;
use std::io;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use quorate_process::pages::Hosts;
use quorate_tls::Tls;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::Problem;
use crate::listen::Port;
use crate::serve_http;

/// During a shorter start, requests wait for their real answers.
const DELAY: Duration = Duration::from_millis(500);

/// Serves `/healthz`, and 503 with the latest `reason` on all other routes, until the tasks are dropped.
pub(crate) fn serve(
    port: &Port,
    tls: Option<&Tls>,
    hosts: Hosts,
    reason: watch::Receiver<String>,
) -> io::Result<JoinSet<()>> {
    let why = move || format!("the collector is starting: {}", *reason.borrow());
    let not_ready = why.clone();
    let routes = Router::new()
        .route("/healthz", get(async || "alive\n"))
        .route(
            "/readyz",
            get(async move || (StatusCode::SERVICE_UNAVAILABLE, not_ready() + "\n")),
        )
        .fallback(async move || Problem(StatusCode::SERVICE_UNAVAILABLE, why()));
    let mut serving = JoinSet::new();
    for listener in port.duplicates()? {
        let listener = TcpListener::from_std(listener)?;
        let (tls, routes) = (tls.cloned(), routes.clone());
        serving.spawn_boxed(async move {
            tokio::time::sleep(DELAY).await;
            if let Err(error) = serve_http(listener, tls, hosts, routes).await {
                tracing::warn!(%error, "cannot answer health probes during the start");
            }
        });
    }
    Ok(serving)
}
