//! Queries within a memory budget: a result that outgrows a small query is computed again as the large one.

use std::sync::Arc;

use axum::Router;
use quorate_query::{Limits, QueryMemory};
use serde_json::{Value, json};

use crate::double::{START, otlp};
use crate::nodes::{Node, json};

const TRACES: usize = 300;

/// A collector whose traces each have a long value of their own in the attribute `text`.
fn collector(bytes: usize) -> (QueryMemory, Router) {
    let trace = |number: usize| {
        let text = json!({"key": "text", "value": {"stringValue": format!("{number:0200}")}});
        let span = (
            "shop",
            "get",
            2,
            1,
            0,
            10,
            20,
            json!({"attributes": [text]}),
        );
        otlp(number as u128, &[span])
    };
    let mut node = Node::with((1..=TRACES).map(trace));
    node.memory = QueryMemory::new(bytes);
    (
        node.memory.clone(),
        quorate_query::router(Arc::new(node), Limits::default()),
    )
}

async fn count_by(router: &Router, field: &str) -> Value {
    let q = format!("{{}} | count_over_time() by ({field})");
    let [start, end] = [0, 60].map(|it| (START / 1_000_000_000 + it).to_string());
    let parameters = [("q", q.as_str()), ("start", &start), ("end", &end)];
    json(router, "/tempo/api/metrics/query", &parameters).await
}

fn length(list: &Value) -> usize {
    list.as_array().unwrap().len()
}

#[tokio::test]
async fn every_kind_of_wide_query_is_complete_as_the_large_query() {
    let (memory, router) = collector(8 << 20);
    assert_eq!(length(&count_by(&router, "name").await["series"]), 1);
    assert_eq!(memory.large_queries(), 0);

    let counted = count_by(&router, "span.text").await;
    assert_eq!(
        (length(&counted["series"]), &counted["message"]),
        (TRACES, &Value::Null)
    );
    let found = json(
        &router,
        "/tempo/api/search",
        &[("q", "{} | select(span.text)"), ("limit", "1000")],
    )
    .await;
    assert_eq!(length(&found["traces"]), TRACES);
    let listed = json(&router, "/tempo/api/v2/search/tag/span.text/values", &[]).await;
    assert_eq!(length(&listed["tagValues"]), TRACES);
    let found = json(
        &router,
        "/api/traces",
        &[("service", "shop"), ("limit", "1000")],
    )
    .await;
    assert_eq!(length(&found["data"]), TRACES);
    assert_eq!((memory.large_queries(), memory.refused_queries()), (4, 0));
}

#[tokio::test]
async fn a_result_beyond_the_large_query_is_partial() {
    let (_, router) = collector(256 << 10);
    let counted = count_by(&router, "span.text").await;
    assert!((1..TRACES).contains(&length(&counted["series"])));
    assert_eq!(counted["status"], "PARTIAL");
    let message = counted["message"].as_str().unwrap();
    assert!(
        message.starts_with("The memory limit was reached"),
        "{message}"
    );
}
