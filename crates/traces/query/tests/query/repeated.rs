//! A repeated metrics query reads only the segments that are new, amended or at the edges of its time range, and has the
//! same result as a query without a cache.

use std::ops::Range;
use std::sync::Arc;

use axum::Router;
use quorate_query::Limits;
use quorate_trace_store::Fragment;
use serde_json::{Value, json};

use crate::double::{START, otlp};
use crate::equivalence::scaled;
use crate::nodes::{Node, fragment, json, scan};

/// The traces of a segment. Trace `n` begins in second `n`.
const SEGMENT: u64 = 256;

const RATE: &str = "{} | rate() by (resource.service.name)";
const QUERIES: [&str; 6] = [
    RATE,
    "{} | quantile_over_time(duration, 0.5, 0.9) by (name)",
    "{ kind = client } | min_over_time(duration)",
    "{} | avg_over_time(duration) by (span.tenant)",
    "{ span.tenant = `3` } >> {} | max_over_time(duration)",
    "({ kind = client } | count_over_time()) / ({} | count_over_time())",
];

/// A revision with the spans of trace `number` at `positions`.
fn revision(number: u64, revision: u32, positions: Range<u64>) -> Fragment {
    let sketch = |at: u64| {
        let tenant = json!({"key": "tenant", "value": {"stringValue": (number % 5).to_string()}});
        let (start, kind) = (number * 1_000 + at + 1, 2 + (at % 2) as u8);
        let (service, name) = (
            ["shop", "cart", "stock"][at as usize % 3],
            ["get", "put"][number as usize % 2],
        );
        (
            service,
            name,
            kind,
            at + 1,
            at.min(1),
            start,
            start + (number + at) % 97,
            json!({"attributes": [tenant]}),
        )
    };
    let batch = scan(otlp(
        number.into(),
        &Vec::from_iter((0..positions.end).map(sketch)),
    ));
    fragment(
        &Vec::from_iter(batch.spans()),
        positions.start as usize,
        revision,
    )
}

/// A node with a cache and one without, which get the same puts.
struct Pair([(Arc<Node>, Router); 2]);

impl Pair {
    fn new(segments: u64) -> Pair {
        let mut plain = Node::new();
        plain.cache = None;
        let pair = Pair([Node::new(), plain].map(|node| {
            let node = Arc::new(node);
            (
                Arc::clone(&node),
                quorate_query::router(node, Limits::default()),
            )
        }));
        (0..segments).for_each(|number| pair.put_segment(number, Vec::new()));
        pair
    }

    fn put(&self, fragments: &[Fragment]) {
        self.0.iter().for_each(|(node, _)| node.put(fragments));
    }

    /// Puts `fragments` and then one block whose size ends the segment. Its first trace has most of the spans.
    fn put_segment(&self, number: u64, fragments: Vec<Fragment>) {
        self.put(&fragments);
        let first = number * SEGMENT + 1;
        let trace = |number| revision(number, 1, 0..if number == first { 4_096 } else { 2 });
        self.put(&Vec::from_iter((first..first + SEGMENT).map(trace)));
    }

    /// Checks that both nodes have the same result. Returns the number of traces that the one with the cache has read.
    async fn ask(&self, path: &str, q: &str, seconds: Range<u64>, step: &str) -> u64 {
        let [start, end] =
            [seconds.start, seconds.end].map(|it| (START / 1_000_000_000 + it).to_string());
        let parameters = [("q", q), ("start", &start), ("end", &end), ("step", step)];
        let parameters = &parameters[..if step.is_empty() { 3 } else { 4 }];
        let path = format!("/tempo/api/metrics/{path}");
        let cached = json(&self.0[0].1, &path, parameters).await;
        let plain = json(&self.0[1].1, &path, parameters).await;
        assert!(plain["series"][0].is_object(), "{q}: {plain}");
        assert!(cached["series"] == plain["series"], "{q} in {seconds:?}");
        assert_eq!(cached["message"], plain["message"]);
        match &cached["metrics"]["inspectedTraces"] {
            Value::Null => 0,
            traces => traces.as_u64().unwrap(),
        }
    }

    async fn range(&self, q: &str, seconds: Range<u64>) -> u64 {
        self.ask("query_range", q, seconds, "20").await
    }
}

#[tokio::test]
async fn every_kind_of_query_is_cached() {
    let segments = scaled(1, 3);
    let pair = Pair::new(segments);
    for q in QUERIES {
        assert!(pair.range(q, 0..2_000).await >= segments * SEGMENT, "{q}");
        assert_eq!(pair.range(q, 0..2_000).await, 0, "{q}");
    }
}

#[tokio::test]
async fn only_new_segments_and_edges_are_read_again() {
    let pair = Pair::new(3);
    assert!(pair.range(RATE, 0..2_000).await >= 3 * SEGMENT);
    // The range moves, and now begins within the first segment.
    pair.put_segment(3, Vec::new());
    assert_eq!(pair.range(RATE, 100..2_100).await, 2 * SEGMENT);
    assert_eq!(pair.range(RATE, 120..2_120).await, SEGMENT);
    // Other steps divide the segments differently.
    assert_eq!(
        pair.ask("query_range", RATE, 0..2_000, "50").await,
        4 * SEGMENT
    );
    // An instant query has one interval, which begins at another time in each request.
    assert_eq!(pair.ask("query", RATE, 0..2_000, "").await, 4 * SEGMENT);
    assert_eq!(pair.ask("query", RATE, 7..2_007, "").await, SEGMENT);
}

#[tokio::test]
async fn a_segment_is_read_again_after_one_of_its_traces_is_amended() {
    let pair = Pair::new(2);
    let ask_twice = async || {
        let mut read = Vec::new();
        for q in [RATE, QUERIES[3]].into_iter().take(scaled(1, 2)) {
            read.push([pair.range(q, 0..2_000).await, pair.range(q, 0..2_000).await]);
        }
        assert!(read.iter().all(|one| *one == read[0]), "{read:?}");
        read[0]
    };
    assert_eq!(ask_twice().await, [2 * SEGMENT, 0]);
    // Until the amendment is indexed, the segment of the earlier revision is read each time.
    pair.put(&[revision(9, 2, 2..3)]);
    assert_eq!(ask_twice().await, [SEGMENT + 1; 2]);
    pair.put_segment(2, Vec::new());
    assert_eq!(ask_twice().await, [2 * SEGMENT + 1, 0]);
    // The next amendment supersedes a row of the third segment, and leaves the first as it is.
    pair.put_segment(3, vec![revision(9, 3, 3..4)]);
    assert_eq!(ask_twice().await, [2 * SEGMENT + 2, 0]);
}

#[tokio::test]
async fn a_span_that_begins_after_the_end_of_its_segment_is_counted() {
    let pair = Pair::new(0);
    let backwards = scan(otlp(
        5_000,
        &[
            ("shop", "get", 2, 1, 0, 1, 2, json!({})),
            ("shop", "get", 2, 2, 1, 900_000, 2, json!({})),
        ],
    ));
    pair.put_segment(0, vec![fragment(&Vec::from_iter(backwards.spans()), 0, 1)]);
    for q in [RATE, RATE, QUERIES[3], QUERIES[3]] {
        assert_eq!(pair.range(q, 0..2_000).await, SEGMENT + 1);
    }
}

#[tokio::test]
async fn only_the_traces_with_a_wrong_clock_are_read_again() {
    const DAY_MS: u64 = 86_400_000;
    const TODAY: Range<u64> = 86_400..88_400;
    let pair = Pair::new(0);
    let span = |id: u64, at_ms: u64| ("shop", "get", 2, id, 0, at_ms, at_ms + 1, json!({}));
    let whole = |number: u64, spans: &[_]| {
        let batch = scan(otlp(number.into(), spans));
        fragment(&Vec::from_iter(batch.spans()), 0, 1)
    };
    let right = |number: u64| whole(number, &[span(1, DAY_MS + 500_000 + number)]);
    let mut traces = Vec::from_iter((1..=SEGMENT).map(right));
    traces.push(whole(1_001, &[span(1, 500_000)]));
    traces.push(whole(1_002, &[span(1, 2 * DAY_MS)]));
    // One service of this trace has the right time.
    traces.push(whole(1_003, &[span(1, 500_000), span(2, DAY_MS + 500_000)]));
    // The size of this trace ends the segment.
    let spans = (1..=4_096).map(|id| span(id, DAY_MS + 500_000));
    traces.push(whole(1_004, &Vec::from_iter(spans)));
    pair.put(&traces);
    for q in [RATE, QUERIES[3]] {
        assert_eq!(pair.range(q, TODAY).await, SEGMENT + 4, "{q}");
        assert_eq!(pair.range(q, TODAY).await, 3, "{q}");
        // The outliers count in a range that has them.
        assert_eq!(pair.range(q, 0..2 * 86_400 + 20).await, 3, "{q}");
    }
}

#[tokio::test]
async fn late_spans_are_counted_once_while_their_segment_is_cached() {
    let pair = Pair::new(2);
    let count = async |q: &str| {
        let q = format!("{q} | count_over_time()");
        pair.ask("query", &q, 0..2_000, "").await;
        let [start, end] = [0, 2_000].map(|it| (START / 1_000_000_000 + it).to_string());
        let parameters = [("q", q.as_str()), ("start", &start), ("end", &end)];
        let answer = json(&pair.0[0].1, "/tempo/api/metrics/query", &parameters).await;
        answer["series"][0]["value"].as_f64().unwrap_or(0.0)
    };
    let before = count("{}").await;
    // One span is sent again, and one is new.
    let late = revision(9, 2, 1..3);
    pair.0
        .iter()
        .for_each(|(node, _)| node.add_open(late.spans.clone()));
    assert_eq!(count("{}").await, before + 1.0);
    // The parent of the new span is stored.
    let of_late = "{ span.tenant = `4` && name = `put` && nestedSetParent < 0 } > { resource.service.name = `stock` }";
    assert_eq!(count(of_late).await, 1.0);
    let found = json(&pair.0[0].1, "/api/quorate/search", &[("q", of_late)]).await;
    assert_eq!(
        (
            &found["traces"][0]["spans"],
            &found["traces"][0]["revision"]
        ),
        (&json!(3), &json!(1))
    );
    // The amendment is stored, and its spans have not left assembly yet.
    pair.put(&[revision(9, 2, 2..3)]);
    assert_eq!(count("{}").await, before + 1.0);
}
