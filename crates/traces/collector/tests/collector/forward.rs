//! Another backend that is slow, full or away.

use quorate_process::task;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use tokio::net::TcpListener;

use crate::support::{start, trace, until};

const TRACES: u128 = 300;

/// The identifiers of all spans' traces in a request.
fn ids(body: &[u8]) -> Vec<u128> {
    let data = TracesData::decode(body).unwrap();
    let scopes = data
        .resource_spans
        .into_iter()
        .flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans);
    let id = |trace: Vec<u8>| u128::from_be_bytes(trace.try_into().unwrap());
    spans.map(|span| id(span.trace_id)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_store_carries_on_while_a_backend_takes_nothing_and_the_backend_gets_all_later() {
    // Connections are made, and nobody answers.
    let backend = TcpListener::bind(quorate_process::ports::reserve().unwrap())
        .await
        .unwrap();
    let address = backend.local_addr().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let sections = format!(
        "[forward]\nendpoint = \"http://{address}\"\nprotocol = \"http\"\nqueue = \"4 KiB\"\ntimeout = \"1s\""
    );
    let collector = start(dir.path(), &sections).await;
    assert_eq!(collector.get("/readyz"), (200, "ready\n".to_owned()));
    for first in (1..=TRACES).step_by(50) {
        let some = first..first + 50;
        collector
            .send(some.map(|id| trace(id, 1000)).collect())
            .await;
        // An empty queue takes a round of sealing of any size, so there must be several rounds.
        until("they are in the store", || {
            (first..first + 50).all(|id| collector.has(id))
        })
        .await;
    }
    let (status, text) = collector.get("/readyz");
    assert_eq!(status, 200, "spans are taken");
    assert!(text.contains("[forward] is behind"), "{text}");
    let waiting = || collector.metric("quorate_export_stored_traces{export=\"forward\"}");
    assert!(waiting() > 0);

    let seen = Arc::new(Mutex::new(BTreeSet::new()));
    let taken = Arc::clone(&seen);
    let take = move |body: Bytes| async move {
        taken.lock().unwrap().extend(ids(&body));
        // A partial success that rejects one span.
        [0x0a, 2, 0x08, 1]
    };
    let router = Router::new().route("/v1/traces", post(take));
    task::spawn_in_test(async move { axum::serve(backend, router).await });
    until("the backend has all", || {
        seen.lock().unwrap().len() as u128 == TRACES
    })
    .await;
    until("nothing waits", || waiting() == 0).await;
    until("nothing fails", || collector.get("/readyz").1 == "ready\n").await;
    let lost = "quorate_export_lost_traces_total{export=\"forward\"}";
    assert_eq!(collector.metric(lost), 0);
    let rejected = "quorate_export_rejected_spans_total{export=\"forward\"}";
    until("rejections are counted", || collector.metric(rejected) > 0).await;
    collector.collector.stop().await.unwrap();
}
