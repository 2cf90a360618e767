//! Search queries and their results.

use quorate_analysis::Severity;
use quorate_trace::Verdict;
use serde::{Deserialize, Serialize};

use crate::Summary;

/// A search for traces. All conditions that are set must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// A service with a span in the trace.
    pub service: Option<String>,
    /// The name of a span, of that service if one is given.
    pub operation: Option<String>,
    /// Attributes, as text, that must all be on one span, of that service and operation if they are given. Attributes
    /// of its resource, its scope, its events and its links count as its own. See [`is_shown_as`](crate::is_shown_as) for
    /// how values are compared. Some keys mean what Jaeger means by them: `error`,
    /// `span.kind`, `event` (the name of an event), `otel.status_code`, `otel.status_description`, `otel.scope.name`,
    /// `otel.scope.version`, `w3c.tracestate`.
    pub tags: Vec<(String, String)>,
    /// The shortest duration of the trace, in nanoseconds.
    pub min_duration_ns: Option<u64>,
    /// The longest duration of the trace, in nanoseconds.
    pub max_duration_ns: Option<u64>,
    /// The earliest start time of the trace, in nanoseconds since 1970.
    pub start_ns: Option<u64>,
    /// The latest start time of the trace, in nanoseconds since 1970.
    pub end_ns: Option<u64>,
    /// The verdict with which the trace was sealed.
    pub verdict: Option<Verdict>,
    /// A fault of at least this severity.
    pub min_severity: Option<Severity>,
    /// Whether the trace has [errors](Summary::errors).
    pub has_error: Option<bool>,
    /// Maximum number of results, newest first; [`Query::LIMIT_MAX`] at most.
    pub limit: usize,
}

impl Query {
    /// The longest list that is returned.
    pub const LIMIT_MAX: usize = 10_000;
}

impl Default for Query {
    fn default() -> Self {
        Query {
            service: None,
            operation: None,
            tags: Vec::new(),
            min_duration_ns: None,
            max_duration_ns: None,
            start_ns: None,
            end_ns: None,
            verdict: None,
            min_severity: None,
            has_error: None,
            limit: 20,
        }
    }
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Found {
    /// The matching traces, latest start time first.
    pub summaries: Vec<Summary>,
    /// How many traces were looked at.
    pub examined: u64,
    /// Whether these are the newest matches. If `false`, the search reached its time or memory limit, and there may be
    /// more matches.
    pub complete: bool,
}

/// Keys of attributes, sorted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagKeys {
    /// Keys of resource attributes.
    pub resource: Vec<String>,
    /// Keys of span attributes.
    pub span: Vec<String>,
}
