//! Jaeger's JSON to OTLP: files that its UI has saved, and answers of its query service.
//!
//! The conversion goes through OTLP's JSON, which is near to Jaeger's in form. It is the reverse of what
//! OpenTelemetry's translator does: tags that stand for a span's kind, status, scope and trace state become these
//! again; the first `CHILD_OF` reference to the same trace is the parent, or else the first `FOLLOWS_FROM`; other
//! references become links. A parent by `FOLLOWS_FROM` is a link too, as in OpenTracing's shim, because the link is the only
//! record that the parent did not wait.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_trace::json::{JsonError, otlp_from_json_lines};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::file::lenient::{
    Lines, documents, elements, list, nanos, padded, repaired, take_field, text, time,
};

/// An error in importing Jaeger's JSON.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The input is not Jaeger's JSON.
    #[error("not a trace in Jaeger's JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// A span names a process that is not there.
    #[error("span {span} names the process '{process}', which is not defined")]
    Process {
        /// The span's id as written.
        span: String,
        /// The name of the process.
        process: String,
    },
    /// A value cannot be converted to OTLP.
    #[error("not a trace in Jaeger's JSON: {0}")]
    Value(#[from] JsonError),
}

/// An object of a file: the envelope of an answer, a trace, or a span with its process.
#[derive(Deserialize)]
struct Object<'a> {
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow)]
    spans: Option<&'a RawValue>,
    #[serde(default)]
    processes: Value,
    #[serde(rename = "spanID", borrow)]
    span_id: Option<&'a RawValue>,
}

/// Converts traces from Jaeger's JSON to an OTLP message.
///
/// # Errors
///
/// If the input is not Jaeger's JSON, or a span cannot be read. Span identifiers are validated later, by the scan.
pub fn from_json(text: &[u8]) -> Result<Bytes, ImportError> {
    let mut problems = Vec::new();
    let message = convert(text, &mut problems)?;
    problems.into_iter().next().map_or(Ok(message), Err)
}

/// Like [`from_json`], but a span that cannot be read is left out and adds to `problems`.
pub(crate) fn convert(
    content: &[u8],
    problems: &mut Vec<ImportError>,
) -> Result<Bytes, ImportError> {
    let content = repaired(content);
    let mut import = Import {
        lines: Lines::new(&content),
        messages: String::new(),
        problems,
    };
    for document in documents(&content)? {
        import.objects(document, true)?;
    }
    Ok(otlp_from_json_lines(import.messages.as_bytes())?)
}

struct Import<'a> {
    lines: Lines<'a>,
    /// OTLP messages in JSON, one after another.
    messages: String,
    problems: &'a mut Vec<ImportError>,
}

impl Import<'_> {
    /// Converts one object or a list of them. Only those at the top may be envelopes.
    fn objects(&mut self, value: &RawValue, is_top: bool) -> Result<(), ImportError> {
        for raw in elements(value)? {
            let object = serde_json::from_str::<Object<'_>>(raw.get()).ok();
            match object.filter(|_| raw.get().starts_with('{')) {
                Some(Object {
                    data: Some(data), ..
                }) if is_top => self.objects(data, false)?,
                Some(Object {
                    spans: Some(spans),
                    processes,
                    ..
                }) => self.trace(spans, &processes)?,
                Some(Object {
                    span_id: Some(_), ..
                }) => self.trace(raw, &Value::Null)?,
                _ => {
                    return Err(self.problem(
                        raw,
                        "the value",
                        "an object with `data` or `spans` was expected",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Adds one `ResourceSpans` for each process.
    fn trace(&mut self, spans: &RawValue, processes: &Value) -> Result<(), ImportError> {
        let mut by_process: BTreeMap<String, (Value, Vec<String>)> = BTreeMap::new();
        for (at, raw) in elements(spans)?.into_iter().enumerate() {
            let span = serde_json::from_str::<Value>(raw.get()).ok();
            let converted = match span.filter(Value::is_object) {
                Some(span) => scope_spans(&span).map(|converted| (span, converted)),
                None => Err("it is not a readable object".to_owned()),
            };
            let (span, converted) = match converted {
                Ok(both) => both,
                Err(problem) => {
                    let problem = self.problem(raw, &format!("span {}", at + 1), &problem);
                    self.problems.push(problem);
                    continue;
                }
            };
            // Spans in Elasticsearch, and in some exports, have their process in them.
            let name = text(&span["processID"]);
            let (key, process) = match &span["process"] {
                own @ Value::Object(_) => (own.to_string(), own),
                _ => (name.to_string(), &processes[&*name]),
            };
            if !process.is_object() {
                let span = text(&span["spanID"]).into_owned();
                self.problems
                    .push(ImportError::Process { span, process: key });
                continue;
            }
            let (_, spans) =
                (by_process.entry(key)).or_insert_with(|| (resource(process), Vec::new()));
            spans.push(converted.to_string());
        }
        for (resource, spans) in by_process.into_values() {
            let spans = spans.join(",");
            self.messages += &format!(
                r#"{{"resourceSpans":[{{"resource":{resource},"scopeSpans":[{spans}]}}]}}"#
            );
        }
        Ok(())
    }

    fn problem(&mut self, value: &RawValue, what: &str, problem: &str) -> ImportError {
        let line = self.lines.of(value);
        serde_json::Error::custom(format!("{what} at line {line}: {problem}")).into()
    }
}

fn resource(process: &Value) -> Value {
    let name =
        json!({"key": "service.name", "value": {"stringValue": text(&process["serviceName"])}});
    let tags = tags(process, "tags").map(attribute);
    json!({ "attributes": Value::from_iter([name].into_iter().chain(tags)) })
}

/// One span with its scope; the encoding of what is stored puts those of a scope together again.
fn scope_spans(span: &Value) -> Result<Value, String> {
    let start = nanos(span, "startTime")?;
    let duration = nanos(span, "duration")?.unwrap_or(0);
    let (parent, links) = parent_and_links(span);
    let mut own = json!({
        "traceId": padded(&span["traceID"], 32),
        "spanId": padded(&span["spanID"], 16),
        "parentSpanId": parent,
        "links": links,
        "name": text(&span["operationName"]),
        "startTimeUnixNano": time(start.unwrap_or(0)),
        "endTimeUnixNano": time(start.map_or(0, |start| start + duration)),
        "events": Value::from_iter(list(&span["logs"]).iter().map(event)),
        "status": {},
    });
    let mut scope = json!({});
    let mut attributes = Vec::new();
    for tag in tags(span, "tags") {
        match &*tag.key {
            "internal.span.format" => {}
            "error" if text(tag.value) == "true" => {
                own["status"]["code"] = json!("STATUS_CODE_ERROR")
            }
            key if take_field(key, tag.value, &mut own, &mut scope) => {}
            _ => attributes.push(attribute(tag)),
        }
    }
    own["attributes"] = attributes.into();
    Ok(json!({ "scope": scope, "spans": [own] }))
}

fn parent_and_links(span: &Value) -> (Option<Value>, Value) {
    let references = list(&span["references"]);
    let trace = padded(&span["traceID"], 32);
    let here = |kind: &str| {
        let same = |r: &Value| padded(&r["traceID"], 32) == trace && r["refType"] == kind;
        references.iter().position(same)
    };
    let child_of = here("CHILD_OF");
    let parent = child_of.or_else(|| here("FOLLOWS_FROM"));
    let ids = |reference: &Value| {
        [
            padded(&reference["traceID"], 32),
            padded(&reference["spanID"], 16),
        ]
    };
    let others = (references.iter().enumerate()).filter(|(at, _)| Some(*at) != child_of);
    let links = others.map(|(_, reference)| {
        let [trace_id, span_id] = ids(reference);
        let mut link = json!({"traceId": trace_id, "spanId": span_id});
        // A further reference to a parent by `CHILD_OF` does not change their relation.
        if child_of.is_none_or(|at| ids(&references[at]) != ids(reference)) {
            let kind = json!({"stringValue": text(&reference["refType"]).to_lowercase()});
            link["attributes"] = json!([{"key": "opentracing.ref_type", "value": kind}]);
        }
        link
    });
    // Files that are older than references have `parentSpanID`.
    let id = parent.map_or(&span["parentSpanID"], |at| &references[at]["spanID"]);
    (
        (!text(id).is_empty()).then(|| padded(id, 16)),
        links.collect(),
    )
}

fn event(log: &Value) -> Value {
    let mut name = &Value::Null;
    let mut attributes = Vec::new();
    for field in tags(log, "fields") {
        if field.key == "event" && field.value.is_string() && name.is_null() {
            name = field.value;
        } else {
            attributes.push(attribute(field));
        }
    }
    let at = nanos(log, "timestamp").ok().flatten().unwrap_or(0);
    json!({ "timeUnixNano": time(at), "name": name, "attributes": attributes })
}

struct Tag<'a> {
    key: std::borrow::Cow<'a, str>,
    kind: &'a str,
    value: &'a Value,
}

/// The tags in a field of `owner`: a list of keys, types and values, or else the members of an object.
fn tags<'a>(owner: &'a Value, field: &str) -> impl Iterator<Item = Tag<'a>> + use<'a> {
    let listed = list(&owner[field]).iter().filter(|tag| tag.is_object());
    let listed = listed.map(|tag| Tag {
        key: text(&tag["key"]),
        kind: tag["type"].as_str().unwrap_or_default(),
        value: &tag["value"],
    });
    let members = owner[field].as_object().into_iter().flatten();
    listed.chain(members.map(|(key, value)| Tag {
        key: key.into(),
        kind: "",
        value,
    }))
}

fn attribute(tag: Tag<'_>) -> Value {
    let is_integer = || text(tag.value).parse::<i64>().is_ok();
    let is_number = || text(tag.value).parse::<f64>().is_ok();
    let (kind, value) = match (tag.kind, tag.value) {
        ("int64", _) if is_integer() => ("intValue", tag.value.clone()),
        ("float64", _) if is_number() => ("doubleValue", tag.value.clone()),
        ("binary", Value::String(_)) => ("bytesValue", tag.value.clone()),
        (_, Value::Bool(_)) => ("boolValue", tag.value.clone()),
        (_, Value::Number(number)) if number.is_i64() => ("intValue", tag.value.clone()),
        (_, Value::Number(_)) => ("doubleValue", tag.value.clone()),
        _ => ("stringValue", json!(text(tag.value))),
    };
    json!({ "key": tag.key, "value": { kind: value } })
}

#[cfg(test)]
mod tests;
