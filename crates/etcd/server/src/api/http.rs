//! The HTTP endpoints: health checks, the version and metrics, with etcd's paths and names.

use crate::server::{Phase, Server, timed_out};
use crate::{CLUSTER_VERSION, ETCD_VERSION};
use axum::extract::{RawQuery, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;
use std::fmt::Write;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;

pub(super) fn router(server: Server) -> Router {
    let version = json!({
        "etcdserver": ETCD_VERSION,
        "etcdcluster": CLUSTER_VERSION,
        "storage": CLUSTER_VERSION,
    });
    Router::new()
        .route("/health", get(health))
        // A member whose store has failed exits, so one that answers is alive.
        .route("/livez", get("ok\n"))
        .route("/livez/serializable_read", get("ok\n"))
        .route("/readyz", get(ready))
        .route("/readyz/linearizable_read", get(ready))
        .route("/version", get(|| async move { Json(version) }))
        .route("/metrics", get(metrics))
        .fallback(unknown)
        .with_state(server)
}

/// Checks that a read succeeds, and with `is_linearizable` that the member counts towards the majority. Otherwise returns the reason.
async fn probe(server: &Server, is_linearizable: bool) -> Result<(), String> {
    let phase = *server.phase.borrow();
    match phase {
        Phase::Starting => return Err("the member has not caught up yet".to_owned()),
        Phase::Stopping => return Err("the member is stopping".to_owned()),
        _ if is_linearizable && server.replica.status().leader.is_none() => {
            return Err("RAFT NO LEADER".to_owned());
        }
        _ => {}
    }
    // A member with a hung disk still answers reads, but must not be counted on when another one is stopped.
    if is_linearizable && let Err(why) = server.replica.ready(Duration::ZERO).await {
        return Err(why.to_string());
    }
    // A member may not have noticed yet that the majority is gone.
    let read = server.read(is_linearizable, |_| Ok(()));
    let read = timeout(2 * server.config.election_timeout, read).await;
    let read = read.unwrap_or_else(|_| Err(timed_out()));
    read.map_err(|status| format!("RANGE ERROR:{}", status.message()))
}

async fn health(State(server): State<Server>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let has = |parameter: &str| query.split('&').any(|it| it == parameter);
    let checked = match server.is_full() && !has("exclude=NOSPACE") {
        true => Err("ALARM NOSPACE".to_owned()),
        false => probe(&server, !has("serializable=true")).await,
    };
    let (code, health, reason) = match checked {
        Ok(()) => (StatusCode::OK, "true", String::new()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, "false", reason),
    };
    (code, Json(json!({ "health": health, "reason": reason }))).into_response()
}

async fn ready(State(server): State<Server>) -> (StatusCode, String) {
    match probe(&server, true).await {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|it| it.strip_prefix("VmRSS:"))?;
    Some(line.trim_end_matches("kB").trim().parse::<u64>().ok()? * 1024)
}

async fn metrics(State(server): State<Server>) -> impl IntoResponse {
    let database_bytes = server.database_bytes().await.ok();
    let (status, summary) = (server.replica.status(), server.summary());
    let counters = server.counters.lock().clone();
    #[rustfmt::skip]
    let metrics: [(&str, &str, Option<u64>); _] = [
        ("etcd_server_has_leader", "gauge", Some(status.leader.is_some().into())),
        ("etcd_server_is_leader", "gauge", Some((status.leader == Some(status.id)).into())),
        ("etcd_server_leader_changes_seen_total", "counter", Some(counters.leader_changes)),
        ("etcd_server_proposals_applied_total", "gauge", Some(status.applied.0)),
        ("etcd_server_proposals_failed_total", "counter", Some(counters.failed_commands)),
        ("etcd_server_quota_backend_bytes", "gauge", Some(server.config.quota_bytes as u64)),
        ("etcd_mvcc_db_total_size_in_bytes", "gauge", database_bytes),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", Some(summary.size_bytes)),
        ("etcd_debugging_mvcc_current_revision", "gauge", Some(summary.revision as u64)),
        ("etcd_debugging_mvcc_compact_revision", "gauge", Some(summary.compacted.max(0) as u64)),
        ("etcd_debugging_mvcc_keys_total", "gauge", Some(summary.keys)),
        ("etcd_debugging_mvcc_watcher_total", "gauge", Some(counters.watchers as u64)),
        ("quorate_log_pending_sync_seconds", "gauge", Some(server.replica.node().log().pending_sync_age().as_secs())),
        ("quorate_replica_lag_seconds", "gauge", Some(server.replica.log().lag().as_secs())),
        ("process_resident_memory_bytes", "gauge", resident_bytes()),
    ];
    // Writing to a string cannot fail.
    let mut text = String::new();
    for (name, kind, value) in metrics {
        if let Some(value) = value {
            let _ = writeln!(text, "# TYPE {name} {kind}\n{name} {value}");
        }
    }
    text += "# TYPE grpc_server_started_total counter\n";
    for (call, count) in counters.calls {
        let (service, method) = call.split_once('/').unwrap_or_default();
        let labels = format!("grpc_method=\"{method}\",grpc_service=\"etcdserverpb.{service}\"");
        let _ = writeln!(text, "grpc_server_started_total{{{labels}}} {count}");
    }
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text)
}

async fn unknown(request: Request) -> Response {
    let path = request.uri().path();
    let text = format!("quorate-etcd does not implement {path} on this port");
    let kind = request.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        Status::unimplemented(text).into_http()
    } else if path.starts_with("/v3") {
        let message = "quorate-etcd has no JSON gateway";
        let error = json!({ "code": tonic::Code::Unimplemented as i32, "message": message });
        (StatusCode::NOT_IMPLEMENTED, Json(error)).into_response()
    } else {
        (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
    }
}
