//! Metrics count an acknowledged span in every state in which it waits for its trace.

use opentelemetry_proto::tonic::trace::v1::Span;

use crate::support::{Running, start, trace, until};

const PATIENT: &str = "deadline = \"1h\"";

/// A span whose parent never arrives.
fn orphan(id: u128) -> Span {
    Span {
        span_id: vec![3; 8],
        parent_span_id: vec![2; 8],
        ..trace(id, 0)
    }
}

fn count(collector: &Running) -> f64 {
    let path =
        "/tempo/api/metrics/query?start=1699999999&end=1700000009&q=%7B%7D%7Ccount_over_time()";
    let answer: serde_json::Value = serde_json::from_str(&collector.get(path).1).unwrap();
    assert!(answer["message"].is_null(), "{answer}");
    answer["series"][0]["value"].as_f64().unwrap_or(0.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_spans_are_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let collector = start(dir.path(), PATIENT).await;
    collector.send(vec![trace(1, 0), orphan(2)]).await;
    until("the first trace is stored", || collector.has(1)).await;
    assert_eq!(count(&collector), 2.0);
    collector.send(vec![trace(1, 0), orphan(1)]).await;
    assert_eq!(count(&collector), 3.0);
    collector.collector.stop().await.unwrap();
}
