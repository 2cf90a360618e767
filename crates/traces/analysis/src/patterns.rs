//! Configuration of fault detection.
//!
//! ```toml
//! [errors]
//! severity = "critical"          # nobody recovered from it; "warning" by default if somebody did
//!
//! [[latency]]
//! service = "checkout"
//! operation = "POST /orders*"
//! max = "500ms"
//! severity = "critical"
//!
//! [history]
//! factor = 3.0                   # slower than three times the operation's own p99
//!
//! [retry_storm]
//! calls = 5
//! within = "10s"
//!
//! [[custom]]
//! name = "payment declined"
//! severity = "info"
//! when = { service = "payment", attribute = { key = "payment.result", equals = "declined" } }
//! ```

use quorate_trace::wire::{Span, Value};
use serde::{Deserialize, Serialize};

use crate::matching::{Duration, Expression, Glob, Kind, Status};
use crate::report::Severity;
use crate::times;

/// The fault detection rules. By default: errors, spans that are slow for their operation, and retry storms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Patterns {
    /// Spans whose status is an error.
    pub errors: Errors,
    /// Limits for the duration of spans; the first that matches a span applies.
    pub latency: Vec<LatencyLimit>,
    /// Spans that are slow for their operation.
    pub history: Unusual,
    /// Calls that are repeated because they fail.
    pub retry_storm: RetryStorm,
    /// User-defined patterns.
    pub custom: Vec<Custom>,
}

/// The rule for spans whose status is an error. A span that only propagates a child's error gets severity `info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Errors {
    /// Whether errors are reported as faults.
    pub enabled: bool,
    /// Severity of an error that reached the top of its trace.
    pub severity: Severity,
    /// Severity of an error that an ancestor handled.
    pub handled: Severity,
}

impl Default for Errors {
    fn default() -> Self {
        Errors {
            enabled: true,
            severity: Severity::Critical,
            handled: Severity::Warning,
        }
    }
}

/// A limit for the duration of spans.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LatencyLimit {
    /// Services that the limit applies to.
    #[serde(default)]
    pub service: Glob,
    /// Span names that the limit applies to.
    #[serde(default)]
    pub operation: Glob,
    /// Span kind that the limit applies to; any kind if unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// The maximum duration; a longer span is a fault.
    pub max: Duration,
    /// Severity of exceeding the limit.
    #[serde(default)]
    pub severity: Severity,
}

impl LatencyLimit {
    /// Whether the limit applies to this span.
    pub fn is_for(&self, span: &Span<'_>) -> bool {
        self.kind.is_none_or(|kind| kind.0 == span.kind)
            && self.service.matches(span.service)
            && self.operation.matches(span.name)
    }
}

/// The rule for spans that are slow for their operation.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Unusual {
    /// Whether such spans are reported as faults.
    pub enabled: bool,
    /// A span is a fault if it takes longer than this factor times the operation's usual 99th percentile.
    pub factor: f64,
    /// Minimum number of observed spans of an operation before the rule applies to it.
    pub min_observations: u32,
    /// Spans shorter than this are never reported by this rule.
    pub min_duration: Duration,
    /// Severity of an unusually slow span. It is `info` if the slow spans of a trace did not delay the request.
    pub severity: Severity,
}

impl Default for Unusual {
    fn default() -> Self {
        Unusual {
            enabled: true,
            factor: 3.0,
            min_observations: 30,
            min_duration: Duration::from_millis(10),
            severity: Severity::Warning,
        }
    }
}

/// The rule for retry storms: calls from one span that ask for the same, at least half of which failed, or a span that
/// counts as many calls itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetryStorm {
    /// Whether retry storms are reported as faults.
    pub enabled: bool,
    /// Minimum number of calls in a storm.
    pub calls: u32,
    /// The time window in which the calls must start.
    pub within: Duration,
    /// Severity of a storm.
    pub severity: Severity,
}

impl Default for RetryStorm {
    fn default() -> Self {
        RetryStorm {
            enabled: true,
            calls: 5,
            within: Duration::from_millis(10_000),
            severity: Severity::Warning,
        }
    }
}

/// A user-defined fault pattern.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Custom {
    /// The pattern's name, used as the kind of the faults it finds.
    pub name: String,
    /// Severity of a match.
    #[serde(default)]
    pub severity: Severity,
    /// Conditions that a span must meet.
    pub when: When,
}

/// Conditions on a span, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct When {
    /// Pattern for the span's service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Glob>,
    /// Pattern for the span's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Glob>,
    /// The required span kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// The required status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    /// The minimum duration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_duration: Option<Duration>,
    /// A condition on an attribute of the span, or of its resource if the span has none with this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribute: Option<AttributeTest>,
    /// Minimum number of matching spans in a trace for a fault to be reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_count: Option<u32>,
}

impl When {
    /// Whether the span meets the conditions; the cheap ones are checked first.
    pub fn matches(&self, span: &Span<'_>) -> bool {
        self.kind.is_none_or(|kind| kind.0 == span.kind)
            && self.status.is_none_or(|status| status.0 == span.status)
            && self
                .min_duration
                .is_none_or(|least| times::duration(span) >= least.nanos)
            && self
                .service
                .as_ref()
                .is_none_or(|glob| glob.matches(span.service))
            && self
                .operation
                .as_ref()
                .is_none_or(|glob| glob.matches(span.name))
            && self
                .attribute
                .as_ref()
                .is_none_or(|test| test.matches_span(span))
    }
}

/// A condition on an attribute. If no comparison is set, the attribute only has to exist.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AttributeTest {
    /// The attribute's key.
    pub key: String,
    /// The value must equal this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub equals: Option<Scalar>,
    /// The value, as text, must contain a match of this regular expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matches: Option<Expression>,
    /// The value must be a number, or a numeric string, greater than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub greater: Option<f64>,
}

/// A value to compare with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Scalar {
    Bool(bool),
    Int(i64),
    /// A floating-point number.
    Double(f64),
    Text(String),
}

impl AttributeTest {
    fn matches_span(&self, span: &Span<'_>) -> bool {
        let value = span.attribute(&self.key).or_else(|| {
            let mut attributes = span.resource_attributes();
            attributes
                .find(|(key, _)| *key == self.key)
                .map(|(_, value)| value)
        });
        value.is_some_and(|value| self.matches_value(&value))
    }

    fn matches_value(&self, value: &Value<'_>) -> bool {
        self.equals
            .as_ref()
            .is_none_or(|expected| expected.is(value))
            && self.matches.as_ref().is_none_or(|expression| {
                value
                    .to_text()
                    .is_some_and(|text| expression.matches(&text))
            })
            && self
                .greater
                .is_none_or(|least| number(value).is_some_and(|number| number > least))
    }
}

impl Scalar {
    fn is(&self, value: &Value<'_>) -> bool {
        match (self, value) {
            (Scalar::Bool(expected), Value::Bool(value)) => expected == value,
            (Scalar::Int(expected), Value::Int(value)) => expected == value,
            (Scalar::Int(expected), Value::Double(value)) => *expected as f64 == *value,
            (Scalar::Double(expected), _) => number(value) == Some(*expected),
            (Scalar::Text(expected), Value::String(value)) => expected == value,
            _ => false,
        }
    }
}

fn number(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Int(value) => Some(*value as f64),
        Value::Double(value) => Some(*value),
        Value::String(text) => text.trim().parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_documentation_is_read() {
        let text: String = include_str!("patterns.rs")
            .lines()
            .skip_while(|line| !line.starts_with("//! ```toml"))
            .skip(1)
            .take_while(|line| !line.starts_with("//! ```"))
            .map(|line| format!("{}\n", line.trim_start_matches("//!").trim()))
            .collect();
        let patterns: Patterns = toml::from_str(&text).unwrap();
        assert_eq!(patterns.latency[0].max, Duration::from_millis(500));
        assert_eq!(patterns.custom[0].severity, Severity::Info);
        let written = toml::to_string(&patterns).unwrap();
        assert_eq!(toml::from_str::<Patterns>(&written).unwrap(), patterns);
    }

    #[test]
    fn mistakes_are_told() {
        let error = |text: &str| toml::from_str::<Patterns>(text).unwrap_err().to_string();
        assert!(error("[[latency]]\nmax = \"5 parsecs\"").contains("5 parsecs"));
        assert!(error("[retry_storm]\ncall = 3").contains("call"));
        let expression = r#"
            [[custom]]
            name = "x"
            when = { attribute = { key = "k", matches = "(" } }"#;
        assert!(error(expression).contains("regular expression"));
        let kind = "[[custom]]\nname = \"x\"\nwhen = { kind = \"servant\" }";
        assert!(error(kind).contains("servant"));
    }
}
