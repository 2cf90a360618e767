//! Trace summaries: the metadata that is available without reading spans.

use quorate_analysis::Severity;
use quorate_trace::wire::SpanKind;
use quorate_trace::{Completeness, TraceId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Decision;

/// The summary of a trace, as shown in search results. In JSON with names in camelCase; numbers that may not fit into a
/// JavaScript number are strings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub trace_id: TraceId,
    /// The latest revision, from 1; 0 while no revision is sealed.
    pub revision: u32,
    /// The service of the root; empty without a root.
    pub root_service: String,
    /// The name of the root; empty without a root.
    pub root_name: String,
    /// Start time of the earliest span, in nanoseconds since 1970.
    #[serde(with = "decimal")]
    pub start_ns: u64,
    /// Time from the earliest start to the latest end, in nanoseconds.
    pub duration_ns: u64,
    /// Distinct spans.
    pub spans: u32,
    /// Spans with an error status, or with no status and `error = true`.
    pub errors: u32,
    /// One summary per service; at most [`Summary::SERVICES_MAX`] are stored. Without a root, the first operation of the
    /// first service is that of the topmost span.
    pub services: Vec<ServiceSummary>,
    /// The verdict on the trace's completeness.
    pub completeness: Completeness,
    /// The trace's faults, worst first; at most [`Summary::FAULTS_MAX`] are stored.
    pub faults: Vec<FaultSummary>,
    /// The most likely root cause, in one sentence.
    pub root_cause: Option<String>,
    /// The sampling decision.
    pub decision: Decision,
}

impl Summary {
    /// Maximum number of services in a stored summary. Searches also find the others.
    pub const SERVICES_MAX: usize = 64;
    /// Maximum number of operations per service in a stored summary. Searches also find the others.
    pub const OPERATIONS_MAX: usize = 64;
    /// Maximum number of faults stored per trace.
    pub const FAULTS_MAX: usize = 8;

    /// The highest severity among the trace's faults.
    pub fn severity(&self) -> Option<Severity> {
        self.faults.iter().map(|fault| fault.severity).max()
    }
}

/// The summary of one service's spans in a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSummary {
    /// The service's name.
    pub service: String,
    /// Number of the service's spans.
    pub spans: u32,
    /// Spans with an error status, or with no status and `error = true`.
    pub errors: u32,
    /// Distinct span names with their kinds (serialised as OTLP numbers); at most [`Summary::OPERATIONS_MAX`] are
    /// stored.
    #[serde(with = "operations")]
    pub operations: Vec<(String, SpanKind)>,
}

/// A fault found in a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FaultSummary {
    /// The kind of fault, as the analysis names it.
    pub kind: String,
    /// The fault's severity.
    pub severity: Severity,
    /// The service in which the fault occurred.
    pub service: String,
    /// The operation in which the fault occurred.
    pub operation: String,
    /// A human-readable description in one sentence.
    pub message: String,
}

mod decimal {
    use super::*;

    pub(super) fn serialize<S: Serializer>(value: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

mod operations {
    use super::*;

    pub(super) fn serialize<S: Serializer>(
        value: &[(String, SpanKind)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(value.iter().map(|(name, kind)| (name, *kind as u8)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<(String, SpanKind)>, D::Error> {
        let numbered = Vec::<(String, u8)>::deserialize(deserializer)?;
        let operations = numbered.into_iter();
        let kind = |(name, kind): (String, u8)| (name, SpanKind::from_number(kind.into()));
        Ok(operations.map(kind).collect())
    }
}
