//! Matching of a single span against a query.

use quorate_trace::wire::{Span, StatusCode, Value};

use crate::Query;

impl Query {
    /// Whether the span is of the service and operation, and has all tags.
    pub fn fits_span(&self, span: &Span<'_>) -> bool {
        self.service
            .as_ref()
            .is_none_or(|service| service == span.service)
            && self.operation.as_ref().is_none_or(|name| name == span.name)
            && self
                .tags
                .iter()
                .all(|(key, value)| has_tag(span, key, value))
    }

    /// Whether a start time and a duration, of a trace or of a span, are within the limits. In nanoseconds.
    pub fn fits_times(&self, start_ns: u64, duration_ns: u64) -> bool {
        self.min_duration_ns.is_none_or(|min| duration_ns >= min)
            && self.max_duration_ns.is_none_or(|max| duration_ns <= max)
            && self.start_ns.is_none_or(|start| start_ns >= start)
            && self.end_ns.is_none_or(|end| start_ns <= end)
    }
}

/// Whether the span, its resource, its scope or one of its events has this tag.
fn has_tag(span: &Span<'_>, key: &str, value: &str) -> bool {
    let is_it = |(name, found): (&str, Value<'_>)| name == key && has_text(found, value);
    (!value.is_empty() && jaeger_tag(span, key) == value)
        || span.attributes().any(is_it)
        || span.resource_attributes().any(is_it)
        || span.scope_attributes().any(is_it)
        || span
            .events()
            .any(|mut event| (key == "event" && event.name == value) || event.attributes.any(is_it))
}

/// Whether the value, or one element if it is an array, is written as `text`.
fn has_text(value: Value<'_>, text: &str) -> bool {
    match value {
        Value::Array(mut elements) => elements.any(|element| has_text(element, text)),
        value => value.to_text().is_some_and(|found| found == text),
    }
}

/// The value of a Jaeger tag that OTLP has as a field of the span; empty if there is none.
fn jaeger_tag<'a>(span: &Span<'a>, key: &str) -> &'a str {
    match (key, span.status) {
        ("error", StatusCode::Error) => "true",
        ("error", _) if span.attribute("error").is_none() => "false",
        ("otel.status_code", StatusCode::Error) => "ERROR",
        ("otel.status_code", StatusCode::Ok) => "OK",
        ("otel.status_description", _) => span.status_message(),
        ("otel.scope.name", _) => span.scope().0,
        ("otel.scope.version", _) => span.scope().1,
        ("span.kind", _) => span.kind.name(),
        ("w3c.tracestate", _) => span.trace_state(),
        _ => "",
    }
}
