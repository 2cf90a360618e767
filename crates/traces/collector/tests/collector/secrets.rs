//! Tokens stay out of reports, and stored text stays away from other users.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use axum::Router;
use axum::http::{StatusCode, Uri};
use quorate_process::task;
use tokio::net::TcpListener;

use crate::support::{start, trace, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_in_the_endpoint_is_not_reported_although_the_backend_quotes_it() {
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = backend.local_addr().unwrap();
    let quote = async |uri: Uri| (StatusCode::NOT_FOUND, format!("Cannot POST {uri}"));
    task::spawn_in_test(axum::serve(backend, Router::new().fallback(quote)).into_future());
    let dir = tempfile::tempdir().unwrap();
    let endpoint = format!("http://{address}/horse/v1/traces?key=horse");
    let sections = format!("[forward]\nprotocol = 'http'\nendpoint = '{endpoint}'");
    let collector = start(dir.path(), &sections).await;
    collector.send(vec![trace(1, 0)]).await;
    let findings = || collector.get("/api/quorate/findings").1;
    until("it is reported", || findings().contains("Cannot POST")).await;
    assert!(!findings().contains("horse"), "{}", findings());
    collector.collector.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_users_can_read_nothing_in_an_existing_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let collector = start(dir.path(), "").await;
    collector.send(vec![trace(1, 0)]).await;
    collector.collector.stop().await.unwrap();
    assert!(dir.path().join("history.json").exists());
    for entry in fs::read_dir(dir.path()).unwrap().map(Result::unwrap) {
        let mode = entry.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{:?}", entry.path());
    }
}
