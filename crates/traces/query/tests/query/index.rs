//! Property: the index never hides a match, whatever the types of the constant and of the value.
//!
//! The index can only leave traces out, so it is asked for combinations that match without it: for each equality,
//! and for a sample of the other comparisons. `.ci/release` asks for all.

use quorate_query::engine::Matcher;
use serde_json::{Value, json};

use crate::double::otlp;
use crate::equivalence::scaled;
use crate::nodes::{Node, json, router_of, scan};

const CONSTANTS: &str = r#"2 2.0 2.5 0 0.0 -0.0 1e300 1e999 9007199254740993 2ns true false nil
    "2" "2.0" "2e0" "-0" "" "true" "NaN" "Mg==" "[2]" "{\"a\":2}""#;
const OPERATORS: [&str; 6] = ["=", "!=", "<", "<=", ">", ">="];
const PATTERNS: [&str; 4] = ["=~ `2.*`", "!~ `2.*`", "=~ ``", "!~ `.*`"];
const SCOPES: [&str; 4] = ["span", "event", "link", ""];

fn values() -> Vec<Value> {
    let texts = [
        "2", "2.0", "+2", "2e0", "2.50", "-0", "", "true", "inf", "1E300",
    ];
    let mut values = Vec::from_iter(texts.map(|text| json!({ "stringValue": text })));
    values.extend(["2", "0", "9007199254740993"].map(|number| json!({ "intValue": number })));
    let doubles = [
        "2",
        "2.5",
        "-0.0",
        "1e300",
        "9007199254740992",
        "NaN",
        "Infinity",
    ];
    values.extend(doubles.map(|number| json!({ "doubleValue": number })));
    values.extend([
        json!({"boolValue": true}),
        json!({"bytesValue": "Mg=="}),
        json!({}),
        json!({"kvlistValue": {"values": [{"key": "a", "value": {"intValue": "2"}}]}}),
        json!({"arrayValue": {"values": []}}),
        json!({"arrayValue": {"values": [{"intValue": "2"}]}}),
        json!({"arrayValue": {"values": [{"stringValue": "2.0"}, {"boolValue": false}]}}),
    ]);
    values
}

#[tokio::test]
async fn constants_of_every_type_find_values_of_every_type() {
    // Each value has keys of its own, so that no other value makes the index pass it. The index lists the values of `few`,
    // and has those of `many` only in its Bloom filter.
    let pairs = |at: usize, value: &Value, keys: &[&str]| {
        let pair = |key| json!({"key": format!("{key}{at}"), "value": value});
        Vec::from_iter(keys.iter().map(pair))
    };
    let trace = |id: usize, attributes: Vec<Value>| {
        let link =
            json!({"traceId": "1".repeat(32), "spanId": "1".repeat(16), "attributes": attributes});
        let fields = json!({"attributes": attributes, "events": [{"attributes": attributes}], "links": [link]});
        otlp(id as u128, &[("shop", "get", 1, 1, 0, 0, 1, fields)])
    };
    let values = values();
    let numbered = values.iter().enumerate();
    let traces = numbered.map(|(at, value)| trace(at + 1, pairs(at, value, &["few", "many"])));
    let traces: Vec<_> = traces.collect();
    let long = json!({"stringValue": "x".repeat(1_000)});
    let crowd = (0..values.len()).flat_map(|at| pairs(at, &long, &["many"]));
    let crowd = trace(1_000, crowd.collect());
    let router = router_of(Node::with(traces.iter().cloned().chain([crowd])));

    let constants = CONSTANTS.split_ascii_whitespace();
    let tests = constants.flat_map(|one| OPERATORS.map(|operator| format!("{operator} {one}")));
    let tests: Vec<_> = tests.chain(PATTERNS.map(str::to_owned)).collect();
    let (mut matching, stride) = (0_usize, scaled(7, 1));
    for (at, trace) in traces.into_iter().map(scan).enumerate() {
        for (test, key) in tests
            .iter()
            .flat_map(|test| [(test, "few"), (test, "many")])
        {
            let q = format!(
                "{{ {}.{key}{at} {test} }}",
                SCOPES[matching / 2 % SCOPES.len()]
            );
            if !Matcher::new(&q).unwrap().matches(&[trace.span(0)]) {
                continue;
            }
            matching += 1;
            if !test.starts_with("= ") && !matching.is_multiple_of(stride) {
                continue;
            }
            let q = format!("{q} | {{ trace:id != `3e8` }}");
            let found = json(&router, "/tempo/api/search", &[("q", &q)]).await;
            let id = format!("{:032x}", at + 1);
            assert_eq!(found["traces"][0]["traceID"], id, "{q}: {}", values[at]);
        }
    }
    assert!(matching > 1_000, "{matching}");
}
