//! Zipkin's JSON, version 2, to OTLP: a list of spans, or a list of such lists.
//!
//! The two sides of a call may share one span id. They stay two spans, which the analysis pairs.

use std::collections::HashMap;

use bytes::Bytes;
use quorate_trace::json::otlp_from_json_lines;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::lenient::{
    Lines, documents, elements, list, nanos, padded, repaired, take_field, text, time,
};

/// Converts all spans, and warns of those that cannot be read.
pub(super) fn convert(content: &[u8], warnings: &mut Vec<String>) -> Result<Bytes, String> {
    let content = repaired(content);
    let raw =
        raw_spans(&content).map_err(|error| format!("not a trace in Zipkin's JSON: {error}"))?;
    let mut lines = Lines::new(&content);
    let mut warn = |at: usize, line: usize, problem: String| {
        warnings.push(format!(
            "span {} at line {line}: {problem}; the span was left out",
            at + 1
        ));
    };
    let mut spans = Vec::with_capacity(raw.len());
    for (at, raw) in raw.into_iter().enumerate() {
        let line = lines.of(raw);
        match serde_json::from_str::<Value>(raw.get()) {
            Ok(span) if is_version_1(&span) => {
                return Err(
                    "the file is in version 1 of Zipkin's JSON; save the trace from /api/v2"
                        .to_owned(),
                );
            }
            Ok(span) if span.is_object() => spans.push(((at, line), span)),
            _ => warn(at, line, "it is not a readable object".to_owned()),
        }
    }
    let mut messages = String::new();
    for ((at, line), span) in merged(spans) {
        match message(&span) {
            Ok(message) => messages.push_str(&message.to_string()),
            Err(problem) => warn(at, line, problem),
        }
    }
    otlp_from_json_lines(messages.as_bytes()).map_err(|error| error.to_string())
}

/// Version 1 has tags as `binaryAnnotations`, and names the service in each annotation instead of in the span.
fn is_version_1(span: &Value) -> bool {
    let has_endpoint = |annotation: &Value| !annotation["endpoint"].is_null();
    !span["binaryAnnotations"].is_null()
        || (span["localEndpoint"].is_null() && list(&span["annotations"]).iter().any(has_endpoint))
}

fn raw_spans(content: &str) -> serde_json::Result<Vec<&RawValue>> {
    let mut spans = Vec::new();
    for document in documents(content)? {
        for trace in elements(document)? {
            spans.extend(elements(trace)?);
        }
    }
    Ok(spans)
}

/// Zipkin lets a program report a span in parts. This adds each part without a timestamp to the part that has one.
fn merged<P>(spans: Vec<(P, Value)>) -> Vec<(P, Value)> {
    let key = |span: &Value| {
        let service = &span["localEndpoint"]["serviceName"];
        json!([span["traceId"], span["id"], service]).to_string()
    };
    let (mut whole, parts): (Vec<_>, Vec<_>) =
        (spans.into_iter()).partition(|(_, span)| !span["timestamp"].is_null());
    let keys = whole.iter().map(|(_, span)| key(span));
    let mut positions: HashMap<String, usize> = keys.zip(0..).collect();
    for (place, part) in parts {
        let fits = |at: &usize| {
            let kind = &whole[*at].1["kind"];
            kind.is_null() || part["kind"].is_null() || *kind == part["kind"]
        };
        let Some(at) = positions.get(&key(&part)).copied().filter(fits) else {
            positions.insert(key(&part), whole.len());
            whole.push((place, part));
            continue;
        };
        for (field, value) in part.as_object().into_iter().flatten() {
            match (&mut whole[at].1[field], value.clone()) {
                (Value::Array(own), Value::Array(more)) => own.extend(more),
                (Value::Object(own), Value::Object(more)) => own.extend(more),
                (own @ Value::Null, value) => *own = value,
                _ => {}
            }
        }
    }
    whole
}

/// An OTLP message in JSON with this span.
fn message(span: &Value) -> Result<Value, String> {
    let start = nanos(span, "timestamp")?;
    let duration = nanos(span, "duration")?.unwrap_or(0);
    let event = |annotation: &Value| {
        let at = nanos(annotation, "timestamp").ok().flatten().unwrap_or(0);
        json!({"timeUnixNano": time(at), "name": text(&annotation["value"])})
    };
    let mut own = json!({
        "traceId": padded(&span["traceId"], 32),
        "spanId": padded(&span["id"], 16),
        "name": text(&span["name"]),
        "startTimeUnixNano": time(start.unwrap_or(0)),
        "endTimeUnixNano": time(start.map_or(0, |start| start + duration)),
        "events": Value::from_iter(list(&span["annotations"]).iter().map(event)),
    });
    if !text(&span["parentId"]).is_empty() && span["parentId"] != span["id"] {
        own["parentSpanId"] = padded(&span["parentId"], 16);
    }
    let mut scope = json!({});
    if !span["kind"].is_null() {
        take_field("span.kind", &span["kind"], &mut own, &mut scope);
    }
    let mut attributes = endpoint_attributes(span);
    for (key, value) in span["tags"].as_object().into_iter().flatten() {
        // The tag `error` marks a failure by its presence. Its value is the message.
        if key == "error" && text(value) != "false" {
            own["status"]["code"] = json!("STATUS_CODE_ERROR");
            if text(value) != "true" {
                own["status"]["message"] = json!(text(value));
            }
        } else if !take_field(key, value, &mut own, &mut scope) {
            attributes.push(attribute(key, value));
        }
    }
    own["attributes"] = attributes.into();
    let service = attribute("service.name", &span["localEndpoint"]["serviceName"]);
    Ok(json!({"resourceSpans": [{
        "resource": {"attributes": [service]},
        "scopeSpans": [{"scope": scope, "spans": [own]}],
    }]}))
}

fn endpoint_attributes(span: &Value) -> Vec<Value> {
    let (local, remote) = (&span["localEndpoint"], &span["remoteEndpoint"]);
    let address = |endpoint: &'_ Value| endpoint.get("ipv4").unwrap_or(&endpoint["ipv6"]).clone();
    // The remote side of a producer or consumer is the broker.
    let peer = match span["kind"].as_str() {
        Some("PRODUCER" | "CONSUMER") => "messaging.system",
        _ => "peer.service",
    };
    let all = [
        ("network.local.address", address(local)),
        ("network.local.port", local["port"].clone()),
        (peer, remote["serviceName"].clone()),
        ("network.peer.address", address(remote)),
        ("network.peer.port", remote["port"].clone()),
    ];
    let is_new =
        |(key, value): &&(&str, Value)| !text(value).is_empty() && span["tags"][key].is_null();
    let new = all.iter().filter(is_new);
    new.map(|(key, value)| attribute(key, value)).collect()
}

fn attribute(key: &str, value: &Value) -> Value {
    match value.as_i64() {
        Some(number) => json!({"key": key, "value": {"intValue": number}}),
        None => json!({"key": key, "value": {"stringValue": text(value)}}),
    }
}
