//! Policies as they are written in a configuration.
//!
//! A policy is one table: its name, its type, and the options of that type beside them. Anything else in
//! the table is an error that says what is allowed.

use std::fmt;
use std::num::NonZeroU64;

use quorate_trace::wire::StatusCode;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, StringDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor};

/// One policy: its name, reported in decisions, and its rule.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyConfig {
    /// The name, unique within its list of policies.
    pub name: String,
    /// The policy's type and options.
    pub kind: PolicyKind,
}

/// The types of policies with their options; see the [crate's](crate) table.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum PolicyKind {
    /// Samples every trace.
    AlwaysSample {},
    /// Samples by the duration of the whole trace.
    Latency {
        /// Lower bound in milliseconds: included, unless there is an upper one.
        threshold_ms: u64,
        /// Upper bound in milliseconds, included; none if it is missing or zero.
        #[serde(default)]
        upper_threshold_ms: u64,
    },
    /// Samples if any span has one of these statuses.
    StatusCode {
        /// The statuses to match; at least one.
        status_codes: Vec<Status>,
    },
    /// Samples by a string attribute of a span or its resource.
    StringAttribute {
        /// The attribute's key.
        key: String,
        /// The strings or regular expressions to match.
        values: Vec<String>,
        /// Whether `values` are regular expressions.
        #[serde(default)]
        enabled_regex_matching: bool,
        /// Whether a match means not to sample.
        #[serde(default)]
        invert_match: bool,
    },
    /// Samples by a numeric attribute of a span or its resource.
    NumericAttribute {
        /// The attribute's key.
        key: String,
        /// Lower bound, inclusive.
        min_value: Option<i64>,
        /// Upper bound, inclusive.
        max_value: Option<i64>,
        /// Whether a match means not to sample.
        #[serde(default)]
        invert_match: bool,
    },
    /// Samples by a boolean attribute of a span or its resource.
    BooleanAttribute {
        /// The attribute's key.
        key: String,
        /// The value to match.
        value: bool,
        /// Whether a match means not to sample.
        #[serde(default)]
        invert_match: bool,
    },
    /// Samples a share of the trace ids.
    Probabilistic {
        /// The share in percent; 100 and more is every trace.
        sampling_percentage: f64,
        /// Salt of the hash; must differ between tiers of collectors.
        #[serde(default)]
        hash_salt: String,
    },
    /// Samples up to a number of spans per second.
    RateLimiting {
        spans_per_second: NonZeroU64,
        /// Maximum burst in spans; twice the rate by default.
        burst_capacity: Option<NonZeroU64>,
    },
    /// Samples up to a number of bytes per second, measured as encoded OTLP.
    BytesLimiting {
        bytes_per_second: NonZeroU64,
        /// Maximum burst in bytes; twice the rate by default.
        burst_capacity: Option<NonZeroU64>,
    },
    /// Samples by the number of spans.
    SpanCount {
        /// Lower bound, inclusive.
        #[serde(default)]
        min_spans: u64,
        /// Upper bound, inclusive; none if it is missing or zero.
        #[serde(default)]
        max_spans: u64,
    },
    /// Samples by a member of `tracestate`.
    TraceState {
        /// Key of the member.
        key: String,
        /// The values to match.
        values: Vec<String>,
    },
    /// Samples if any span has the W3C trace flag "sampled" (head sampling).
    TraceFlags {},
    /// Samples if all sub-policies do.
    And {
        /// The sub-policies; at least one.
        and_sub_policy: Vec<PolicyConfig>,
    },
    /// Samples if the sub-policy does not.
    Not {
        /// The policy to negate.
        not_sub_policy: Box<PolicyConfig>,
    },
    /// Drops a trace if all sub-policies sample it, whatever other policies decide.
    Drop {
        /// The sub-policies; at least one.
        drop_sub_policy: Vec<PolicyConfig>,
    },
    /// Shares a rate among policies: the first that samples decides.
    Composite {
        /// Limit in spans per second for all sub-policies together.
        max_total_spans_per_second: NonZeroU64,
        /// Names of all sub-policies in evaluation order; by default the order in which they are listed.
        #[serde(default)]
        policy_order: Vec<String>,
        /// The sub-policies; at least one.
        composite_sub_policy: Vec<PolicyConfig>,
        /// Shares of the total.
        #[serde(default)]
        rate_allocation: Vec<RateAllocation>,
    },
}

/// A sub-policy's share of a composite policy.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateAllocation {
    /// The sub-policy's name.
    pub policy: String,
    /// Percent of the total.
    pub percent: u64,
}

/// A status as the OpenTelemetry collector writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Status {
    /// No status was set.
    Unset,
    /// Declared a success.
    Ok,
    /// Failed.
    Error,
}

impl From<Status> for StatusCode {
    fn from(status: Status) -> Self {
        match status {
            Status::Unset => StatusCode::Unset,
            Status::Ok => StatusCode::Ok,
            Status::Error => StatusCode::Error,
        }
    }
}

impl PolicyKind {
    /// The value of `type` in the configuration.
    pub fn name(&self) -> &'static str {
        match self {
            PolicyKind::AlwaysSample {} => "always_sample",
            PolicyKind::Latency { .. } => "latency",
            PolicyKind::StatusCode { .. } => "status_code",
            PolicyKind::StringAttribute { .. } => "string_attribute",
            PolicyKind::NumericAttribute { .. } => "numeric_attribute",
            PolicyKind::BooleanAttribute { .. } => "boolean_attribute",
            PolicyKind::Probabilistic { .. } => "probabilistic",
            PolicyKind::RateLimiting { .. } => "rate_limiting",
            PolicyKind::BytesLimiting { .. } => "bytes_limiting",
            PolicyKind::SpanCount { .. } => "span_count",
            PolicyKind::TraceState { .. } => "trace_state",
            PolicyKind::TraceFlags {} => "trace_flags",
            PolicyKind::And { .. } => "and",
            PolicyKind::Not { .. } => "not",
            PolicyKind::Drop { .. } => "drop",
            PolicyKind::Composite { .. } => "composite",
        }
    }
}

/// serde can flatten a structure or deny unknown fields, not both. So the name is taken out while the table is
/// read, and all other keys must be options of the type.
impl<'de> Deserialize<'de> for PolicyConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Table)
    }
}

struct Table;

impl<'de> Visitor<'de> for Table {
    type Value = PolicyConfig;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sampling policy: a table with name, type and the options of the type")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<PolicyConfig, A::Error> {
        let mut name = None;
        let options = WithoutName {
            map,
            name: &mut name,
        };
        let kind = PolicyKind::deserialize(MapAccessDeserializer::new(options));
        match (name, kind) {
            (Some(name), Ok(kind)) => Ok(PolicyConfig { name, kind }),
            (Some(name), Err(error)) => {
                let problem = format_args!("sampling policy {name:?}: {error}");
                Err(A::Error::custom(problem))
            }
            (None, Err(error)) => Err(error),
            (None, Ok(_)) => Err(A::Error::missing_field("name")),
        }
    }
}

struct WithoutName<'n, A> {
    map: A,
    name: &'n mut Option<String>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutName<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            if key != "name" {
                return seed.deserialize(StringDeserializer::new(key)).map(Some);
            }
            if self.name.replace(self.map.next_value()?).is_some() {
                return Err(A::Error::duplicate_field("name"));
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
