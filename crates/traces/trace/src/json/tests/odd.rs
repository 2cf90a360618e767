//! Values that a field cannot have, or that are written in another way: none costs the spans beside it.

use proptest::prelude::*;

use super::*;
use crate::wire::Value as Read;

const ID: &str = "5b8efff798038103d269b633813fc60c";

/// Values as they are written. Each stands in the place of each field once.
const ODD: [&str; 36] = [
    "null",
    "true",
    "0",
    "-1",
    "1.5",
    "1e3",
    "1e999",
    "4294967296",
    "18446744073709552000",
    "-9223372036854775809",
    "123456789012345678901234567890123456789012345678901234567890",
    "NaN",
    "-Infinity",
    r#""""#,
    r#""-1""#,
    r#""soon""#,
    r#""true""#,
    r#""18446744073709552000""#,
    r#""zz8efff798038103d269b633813fc60c""#,
    r#""5b8e""#,
    r#""\ud83d""#,
    r#""\ude00\ud83d x""#,
    r#""\u12""#,
    r#""\q""#,
    "\"a\nb\u{0}\"",
    "[]",
    "[null]",
    "[1,\"a\",[2],{}]",
    "[{\"key\":null,\"value\":null}]",
    "{}",
    r#"{"low":1,"high":3}"#,
    r#"{"low":[],"high":{}}"#,
    r#"{"key":1,"value":2,"value":[3]}"#,
    r#"{"values":7}"#,
    r#"{"values":[null,{"stringValue":{}}]}"#,
    r#"{"a":{"b":[{"c":"d"}]}}"#,
];

/// A message with every field that there is, and a good span beside the one with all of them.
pub(super) fn every_field() -> serde_json::Value {
    let value = json!({"arrayValue": {"values": [
        {"kvlistValue": {"values": [{"key": "k", "value": {"boolValue": true}}]}},
        {"intValue": "1"}, {"doubleValue": 0.5}, {"bytesValue": "+/8="}, {"stringValue": "s"},
    ]}});
    let attributes =
        json!([{"key": "k", "value": value}, {"key": "l", "value": {"stringValue": "s"}}]);
    let short = json!([{"key": "k", "value": {"intValue": "1"}}]);
    let span = json!({
        "traceId": ID, "spanId": "eee19b7ec3c1b174", "traceState": "a=b",
        "parentSpanId": "eee19b7ec3c1b173", "flags": 257, "name": "odd", "kind": 5,
        "startTimeUnixNano": "1", "endTimeUnixNano": "2", "attributes": attributes,
        "droppedAttributesCount": 1, "droppedEventsCount": 3, "droppedLinksCount": 5,
        "events": [{"timeUnixNano": "2", "name": "e", "attributes": short, "droppedAttributesCount": 2}],
        "links": [{"traceId": ID, "spanId": "eee19b7ec3c1b175", "traceState": "c=d",
            "attributes": short, "droppedAttributesCount": 4, "flags": 1}],
        "status": {"message": "why", "code": 2},
    });
    let good = json!({"traceId": ID, "spanId": "eee19b7ec3c1b175", "name": "good"});
    json!({"resourceSpans": [{
        "resource": {"attributes": attributes, "droppedAttributesCount": 6,
            "entityRefs": [{"schemaUrl": "u", "type": "service", "idKeys": ["k"], "descriptionKeys": ["d"]}]},
        "scopeSpans": [{"schemaUrl": "v", "spans": [span, good],
            "scope": {"name": "l", "version": "1", "attributes": short, "droppedAttributesCount": 7}}],
        "schemaUrl": "w",
    }]})
}

/// Where each value is that does not hold the good span.
fn places(value: &serde_json::Value, at: &str, found: &mut Vec<String>) {
    let members: Vec<(String, &serde_json::Value)> = match value {
        serde_json::Value::Array(values) => {
            (0..).map(|n: usize| n.to_string()).zip(values).collect()
        }
        serde_json::Value::Object(members) => members.iter().map(|(k, v)| (k.clone(), v)).collect(),
        _ => Vec::new(),
    };
    for (name, member) in members {
        if member["name"] == "good" {
            continue;
        }
        let at = format!("{at}/{name}");
        places(member, &at, found);
        if !member.to_string().contains("good") {
            found.push(at);
        }
    }
}

#[test]
fn no_value_of_any_field_costs_the_span_beside_it() {
    let message = every_field();
    let mut found = Vec::new();
    places(&message, "", &mut found);
    assert!(found.len() > 100);
    let deep = format!("{}1{}", "[".repeat(200), "]".repeat(200));
    // Neighbouring places get different quarters of the values. In `.ci/release` each place gets all.
    let is_full = std::env::var("QUORATE_TEST_SCALE").is_ok_and(|scale| scale != "1");
    let stride = if is_full { 1 } else { 4 };
    for (number, place) in found.into_iter().enumerate() {
        let mut message = message.clone();
        *message.pointer_mut(&place).unwrap() = json!("@odd@");
        let message = message.to_string();
        let values = ODD.into_iter().chain([&*deep]);
        for odd in values.skip(number % stride).step_by(stride) {
            let text = message.replace("\"@odd@\"", odd);
            let case = format!("{odd} at {place}");
            let scanned = scan(text.as_bytes(), &Limits::default()).expect(&case);
            let batch = scanned.batch;
            assert!(batch.spans().any(|span| span.name == "good"), "{case}");
            let accepted = encode(&batch.spans().collect::<Vec<_>>());
            assert!(otlp::TracesData::decode(accepted).is_ok(), "{case}");
            let written = otlp_to_json(&batch).expect(&case);
            let again = scan(written.as_bytes(), &Limits::default()).expect(&case);
            assert_eq!(otlp_to_json(&again.batch).unwrap(), written, "{case}");
        }
    }
}

/// The value of an attribute, as it was scanned.
fn attribute(value: &str) -> String {
    let text = format!(
        r#"{{"resourceSpans":[{{"scopeSpans":[{{"spans":[{{"traceId":"{ID}","spanId":"eee19b7ec3c1b174",
            "attributes":[{{"key":"k","value":{value}}}]}}]}}]}}]}}"#
    );
    let batch = scan(text.as_bytes(), &Limits::default()).unwrap().batch;
    let (_, value) = batch.span(0).attributes().next().unwrap();
    match value {
        Read::Array(values) => format!("{:?}", values.collect::<Vec<_>>()),
        value => format!("{value:?}"),
    }
}

#[test]
fn what_has_one_reading_is_read_so() {
    for (written, read) in [
        (r#"{"stringValue":7}"#, r#"String("7")"#),
        (r#"{"stringValue":"\ud83d!"}"#, "String(\"\u{fffd}!\")"),
        (r#"{"stringValue":"\ud83d\ude00"}"#, "String(\"\u{1f600}\")"),
        (r#"{"boolValue":"true"}"#, "Bool(true)"),
        (r#"{"boolValue":0}"#, "Bool(false)"),
        (r#"{"boolValue":"yes"}"#, r#"String("yes")"#),
        (
            r#"{"intValue":18446744073709552000}"#,
            "Double(1.8446744073709552e19)",
        ),
        (
            r#"{"intValue":"9223372036854775808"}"#,
            "Double(9.223372036854775808e18)",
        ),
        (r#"{"intValue":1e3}"#, "Int(1000)"),
        (r#"{"intValue":1.5}"#, "Double(1.5)"),
        (r#"{"intValue":"many"}"#, r#"String("many")"#),
        (
            r#"{"intValue":{"low":-1,"high":-1,"unsigned":false}}"#,
            "Int(-1)",
        ),
        (r#"{"doubleValue":NaN}"#, "Double(NaN)"),
        (r#"{"doubleValue":1e999}"#, "Double(inf)"),
        (r#"{"doubleValue":"fast"}"#, r#"String("fast")"#),
        (r#"{"bytesValue":"!"}"#, r#"String("!")"#),
        (r#"{"stringValue":null,"intValue":1}"#, "Int(1)"),
        (
            r#"{"intValue":1,"arrayValue":{},"boolValue":true}"#,
            "Bool(true)",
        ),
        (r#"{"arrayValue":[1,"a"]}"#, r#"[Int(1), String("a")]"#),
        (r#"{"string_value":"a"}"#, r#"String("a")"#),
        (r#""bare""#, r#"String("bare")"#),
        ("7", "Int(7)"),
        ("7.0", "Double(7.0)"),
        ("false", "Bool(false)"),
        (r#"[null,1.5]"#, "[Empty, Double(1.5)]"),
        ("1,\"value\":2", "Int(2)"),
    ] {
        // Numbers as they print here are long.
        let number = read
            .strip_prefix("Double(")
            .and_then(|read| read.strip_suffix(')'));
        let double = |number: &str| format!("{:?}", Read::Double(number.parse().unwrap()));
        let expected = number.map_or_else(|| read.to_owned(), double);
        assert_eq!(attribute(written), expected, "{written}");
    }
}

#[test]
fn fields_of_a_span_are_read_in_every_spelling() {
    let trace_id = span(json!({"traceID": "W47/95gDgQPSabYzgT/GDA=="})).trace_id;
    assert_eq!(trace_id, span(json!({"trace_id": ID})).trace_id);
    assert_eq!(trace_id.len(), 16);
    assert_eq!(span(json!({"spanId": "7uGbfsPBsXQ="})).span_id.len(), 8);
    let end = span(json!({"endTimeUnixNano": {"low": 1, "high": 3}}));
    assert_eq!(end.end_time_unix_nano, 3 << 32 | 1);
    let named = span(json!({"attributes": {"a": 1, "b": {"stringValue": "c"}}}));
    assert_eq!(
        named,
        span(json!({"attributes": [
            {"key": "a", "value": {"intValue": 1}}, {"key": "b", "value": {"stringValue": "c"}},
        ]}))
    );
    assert_eq!(span(json!({"kind": "client", "name": 7})).kind, 3);
    assert_eq!(span(json!({"name": 7})).name, "7");
}

proptest! {
    #[test]
    fn strings_are_read_as_serde_reads_them(text: String, is_escaped: bool) {
        let mut written = serde_json::to_string(&text).unwrap();
        if is_escaped {
            let units = text.encode_utf16().map(|unit| format!("\\u{unit:04X}"));
            written = format!("\"{}\"", units.collect::<String>());
        }
        prop_assert_eq!(serde_json::from_str::<String>(&written).unwrap(), text.clone());
        prop_assert_eq!(attribute(&written), format!("{:?}", Read::String(&text)));
    }
}

#[test]
fn what_is_left_out_is_counted() {
    let text = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{"traceId":"5b8efff798038103d269b633813fc60c",
        "spanId":"eee19b7ec3c1b174","droppedEventsCount":-1,"flags":"f","name":"\ud83d","endTimeUnixNano":null}]}]}]}"#;
    let batch = scan(text.as_bytes(), &Limits::default()).unwrap().batch;
    let repaired = batch.repaired();
    assert_eq!((repaired.texts, repaired.values), (1, 2));
    assert_eq!(repaired.field, Some("droppedEventsCount"));
    assert_eq!(batch.span(0).name, "\u{fffd}");
}

#[test]
fn bytes_that_are_not_utf8_are_replaced() {
    let message = json!({"resourceSpans": [{"scopeSpans": [{"spans": [
        {"traceId": ID, "spanId": "eee19b7ec3c1b174", "name": "@ \n"}]}]}]});
    let mut text = message.to_string().into_bytes();
    let at = text.iter().position(|byte| *byte == b'@').unwrap();
    text[at] = 0xff;
    let batch = scan(&text, &Limits::default()).unwrap().batch;
    assert_eq!(
        (batch.span(0).name, batch.repaired().texts),
        ("\u{fffd} \n", 1)
    );
}

#[test]
fn older_names_are_read() {
    let scopes = json!([{"spans": [{"traceId": ID, "spanId": "eee19b7ec3c1b174"}],
        "instrumentationLibrary": {"name": "l", "version": "1"}}]);
    for message in [
        json!({"resourceSpans": [{"instrumentationLibrarySpans": scopes}]}),
        json!({"resource_spans": [{"instrumentation_library_spans": scopes}]}),
    ] {
        let scanned = scan(message.to_string().as_bytes(), &Limits::default()).unwrap();
        assert_eq!(scanned.batch.span(0).scope(), ("l", "1"));
        assert_eq!(scanned.unread, None);
    }
}

#[test]
fn other_formats_are_told_apart_from_nothing() {
    let told = |message: serde_json::Value| {
        let scanned = scan(message.to_string().as_bytes(), &Limits::default()).unwrap();
        scanned
            .unread
            .map(|unread| (unread.spans(), unread.to_string()))
    };
    let jaeger = json!({"traceID": "1", "spans": [{"traceID": "1"}, {}], "processes": {}});
    for message in [jaeger.clone(), json!({"data": [jaeger], "total": 0})] {
        let told = told(message).unwrap();
        assert_eq!(told, (2, "this is Jaeger's JSON, not OTLP's".to_owned()));
    }
    let (spans, why) = told(json!({"resourceLogs": [{"scopeLogs": []}]})).unwrap();
    assert!(spans == 0 && why.contains("resourceLogs"), "{why}");
    assert_eq!(told(json!({})), None);
    assert_eq!(told(json!({"resourceSpans": []})), None);
}
