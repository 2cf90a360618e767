//! Queries within a memory budget: a result that outgrows a small query is computed again as the large one.

use std::sync::Arc;

use axum::Router;
use quorate_query::{Limits, QueryMemory};
use serde_json::{Value, json};

use crate::double::{START, otlp};
use crate::nodes::{Node, fragment, json, scan};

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
    let parameters = [
        ("q", q.as_str()),
        ("start", &start),
        ("end", &end),
        ("allowPartial", "true"),
    ];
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

/// Queries that need whole traces, each with a filter that no span of the long trace meets.
const UNRELATED: [&str; 5] = [
    "{ span.key1 = 350 } >> {}",
    "{} !> { span.key1 = 350 }",
    "{ name = `job` } && { span.key1 = 350 }",
    "{ span.key1 = 350 && span:childCount > 0 }",
    "{ span.key1 = 350 } | count() > 1",
];

/// A collector with one trace of four revisions. Step 150 is in the second of them, and has not failed.
fn with_long_trace(bytes: usize) -> Router {
    quorate_query::router(Arc::new(long_trace(bytes)), Limits::default())
}

fn long_trace(bytes: usize) -> Node {
    let step = |id: u64| {
        let text = json!({"key": format!("key{}", id / 100), "value": {"intValue": id}});
        let status = json!({"code": if id == 250 { 2 } else { 0 }});
        let more = json!({"attributes": [text], "status": status});
        let (name, parent) = if id == 399 { ("job", 0) } else { ("step", 399) };
        ("shop", name, 1, id, parent, 10, 20, more)
    };
    let batch = scan(otlp(1, &Vec::from_iter((1..400).map(step))));
    let (spans, mut node) = (Vec::from_iter(batch.spans()), Node::new());
    for (revision, from) in (1..).zip([0, 100, 200, 300]) {
        node.put(&[fragment(&spans[..399.min(from + 100)], from, revision)]);
    }
    node.memory = QueryMemory::new(bytes);
    node
}

#[tokio::test]
async fn a_long_trace_gives_the_same_answers_in_pieces_and_an_excerpt_for_its_structure() {
    // The smaller budget allows a trace of 8 KiB, which is less than a third of this one.
    let [whole, pieces] = [3 << 30, 144 << 10].map(with_long_trace);
    let search = async |router: &Router, q: &str| {
        let found = json(router, "/api/quorate/search", &[("q", q)]).await;
        let sets = json(router, "/tempo/api/search", &[("q", q)]).await;
        let set = &sets["traces"][0]["spanSets"][0];
        let listed = set["spans"].as_array().map_or(0, Vec::len);
        json!([
            found["complete"],
            length(&found["traces"]),
            set["matched"],
            listed
        ])
    };
    for router in [&whole, &pieces] {
        for (q, expected) in [
            ("{ span.key1 = 150 }", json!([true, 1, 1, 1])),
            ("{ span.key1 = 350 }", json!([true, 0, null, 0])),
            (
                "{ status = error } || { name = `job` }",
                json!([true, 1, 2, 2]),
            ),
            (
                "{ rootName = `job` } | select(name)",
                json!([true, 1, 399, 3]),
            ),
        ] {
            assert_eq!(search(router, q).await, expected, "{q}");
        }
        // The first is counted in columns, and the second in spans.
        for field in ["kind", "resource.host.name"] {
            let counted = count_by(router, field).await;
            assert_eq!(counted["series"][0]["value"], 399.0, "{counted}");
            assert_eq!(counted["message"], Value::Null);
        }
        let keys = json(router, "/tempo/api/search/tags", &[("scope", "span")]).await;
        assert_eq!(keys["tagNames"], json!(["key0", "key1", "key2", "key3"]));
    }
    for q in [
        "{ name = `job` } > { status = error }",
        "{ span:childCount > 0 }",
    ] {
        assert_eq!(search(&whole, q).await, json!([true, 1, 1, 1]), "{q}");
        assert_eq!(search(&pieces, q).await, json!([false, 1, 1, 1]), "{q}");
        let found = json(&pieces, "/api/quorate/search", &[("q", q)]).await;
        let warning = found["warnings"][0].as_str().unwrap();
        assert!(
            warning.starts_with(&format!("Trace {:032x} is larger", 1)),
            "{warning}"
        );
    }
    for q in UNRELATED {
        assert_eq!(search(&pieces, q).await, json!([true, 0, null, 0]), "{q}");
    }
    for q in [
        "{ span.key1 = 350 } !> { name = `job` }",
        "({ span.key1 = 350 } || { name = `job` }) > {}",
    ] {
        let found = search(&pieces, q).await;
        assert_eq!([&found[0], &found[1]], [&json!(false), &json!(1)], "{q}");
    }
}

#[tokio::test]
async fn late_spans_of_a_long_trace_make_only_related_queries_partial() {
    let node = long_trace(144 << 10);
    node.add_open(otlp(1, &[("shop", "late", 1, 400, 399, 10, 20, json!({}))]));
    let router = quorate_query::router(Arc::new(node), Limits::default());
    let is_complete =
        async |q| json(&router, "/api/quorate/search", &[("q", q)]).await["complete"] == true;
    for q in UNRELATED.into_iter().chain(["{ span.key1 = 150 }"]) {
        assert!(is_complete(q).await, "{q}");
    }
    for q in [
        "{ name = `late` }",
        "{ span.key1 = 150 } ~ { name = `late` }",
    ] {
        assert!(!is_complete(q).await, "{q}");
    }
}
