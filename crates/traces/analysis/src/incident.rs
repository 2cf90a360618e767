//! Root causes of an incident: a comparison of its traces with normal ones.
//!
//! A single trace often cannot show what is wrong. A delay of 50 ms or a missing call stands out only against what the
//! same operation usually does. A [`Comparison`] looks for three kinds of change:
//!
//! - **latency**: in a span's self time, between the two sides of a call, or in a queue;
//! - **errors**, counted where they originate;
//! - **shape**: operations that stop early, and calls that have disappeared, have appeared or are repeated.
//!
//! Each change is counted in traces, tested for significance, and attributed to one service. Services are ranked by how
//! much the traces that pass through them were affected, so that a rarely used service can rank first.
//!
//! ```
//! use quorate_analysis::incident::{Comparison, Side};
//!
//! # let (normal, recent): (Vec<Vec<quorate_trace::wire::Span<'_>>>, Vec<Vec<_>>) = (vec![], vec![]);
//! let mut comparison = Comparison::default();
//! normal.iter().for_each(|spans| comparison.add(Side::Normal, spans));
//! recent.iter().for_each(|spans| comparison.add(Side::Incident, spans));
//! for suspect in comparison.finish().suspects {
//!     println!("{}: {}", suspect.service, suspect.findings[0].message);
//! }
//! ```
//!
//! # Scores
//!
//! Significance is decided by a G-test. A service's score, from 0 to 1, adds up these contributions:
//!
//! | change | contribution |
//! |---|---|
//! | delays | The share of each trace's duration that was added, averaged over the traces. |
//! | errors | The square root of the added error rate. An error that was handled counts a quarter. |
//! | shape | The share of traces with the largest change, times 0.25 for an early end and 0.125 otherwise. Added calls count by their time if that is more. |
//!
//! A span is slow if it exceeds a high percentile of its normal self times by a quarter, and by 5 ms (less where traces
//! are shorter than 100 ms). If a failed call has no callee span, the normal traffic shows which service usually serves
//! it. For an early end, the service of the last call ranks higher if several calls were skipped, because a wrong
//! response is then the likelier cause. Numbers and UUIDs in span names are replaced by `*`, and calls with the same name
//! are told apart by their target.

mod change;
mod errors;
mod latency;
mod names;
mod profile;
mod ranking;
mod shape;
mod windows;

use quorate_trace::wire::Span;
use quorate_trace::{SpanId, TraceId};
use serde::{Deserialize, Serialize};

use self::change::Sides;
use self::names::Names;
use self::profile::Profile;
pub use self::windows::{InvalidWindow, Windows};
use crate::OPERATIONS_MAX;
use crate::report::counted;

/// Maximum number of services in an [`Incident`].
pub const SUSPECTS_MAX: usize = 20;
/// Maximum number of findings listed for a service.
pub const FINDINGS_MAX: usize = 10;
/// With fewer traces on a side, only drastic changes are significant.
const FEW_TRACES: usize = 20;

/// The set to which a trace belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Side {
    /// Traces from the time of the incident.
    Incident,
    /// Traces from a time when the system worked.
    Normal,
}

/// Collects the traces of both sides. It keeps about 100 bytes for each span, and no reference to the spans.
#[derive(Debug, Default)]
pub struct Comparison {
    names: Names,
    incident: Profile,
    normal: Profile,
    warnings: Vec<String>,
}

/// The result of a [`Comparison`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Incident {
    /// The traces of the incident.
    pub incident: Traffic,
    /// The normal traces.
    pub normal: Traffic,
    /// The services that changed, the most likely cause first. Empty if nothing changed significantly.
    pub suspects: Vec<Suspect>,
    /// Whether all traces were compared. If not, `warnings` says why.
    pub complete: bool,
    /// Limits that were reached, and other reasons to doubt the result.
    pub warnings: Vec<String>,
}

/// An overview of the traces of one side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Traffic {
    /// Number of traces that were compared.
    pub traces: u32,
    /// Number of those in which a span failed.
    pub failed_traces: u32,
    /// The median duration of the traces, in nanoseconds.
    pub p50_ns: u64,
    /// The 99th percentile of their durations, in nanoseconds.
    pub p99_ns: u64,
    /// The start of the first trace, in nanoseconds since 1970; a string in JSON. Zero without traces.
    #[serde(with = "decimal")]
    pub first_ns: u64,
    /// The start of the last trace, in the same form.
    #[serde(with = "decimal")]
    pub last_ns: u64,
}

/// A service that may have caused the incident.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Suspect {
    /// The service's name, as `namespace/name` if services of several namespaces have that name.
    pub service: String,
    /// From 0 to 1: how much the traces that pass through the service were affected. It is not a probability.
    pub score: f64,
    /// The changes that are attributed to the service, the largest first; at least one.
    pub findings: Vec<Finding>,
    /// Number of further findings beyond [`FINDINGS_MAX`].
    pub omitted_findings: u32,
}

/// A significant change of one operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Finding {
    pub kind: FindingKind,
    /// The operation's name, with `*` in place of identifiers.
    pub operation: String,
    /// The score that the service would have with this finding alone.
    pub score: f64,
    /// A human-readable description, with the measurements.
    pub message: String,
    /// How often the change occurred in the incident.
    pub incident: Share,
    /// How often the same occurred in normal traffic.
    pub normal: Share,
    /// Up to three spans of the incident that show the change.
    pub examples: Vec<Example>,
    /// A span of the normal traffic to compare them with.
    pub normal_example: Option<Example>,
}

/// What has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FindingKind {
    /// More errors originate in the operation.
    Errors,
    /// The operation spends more time by itself.
    SelfTime,
    /// Calls lose more time between the caller's span and the callee's.
    CallDelay,
    /// Messages wait longer for their consumer.
    QueueDelay,
    /// The operation ends before it has made its usual calls.
    EarlyEnd,
    /// A call, or a whole kind of request, has disappeared.
    MissingCall,
    /// A call has appeared.
    NewCall,
    /// A call is made more often within one span.
    RepeatedCall,
    /// Calls succeed, but the callee's spans are missing.
    SilentCallee,
    /// A kind that a later release has added.
    #[serde(other)]
    Other,
}

impl FindingKind {
    /// The name used in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            FindingKind::Errors => "errors",
            FindingKind::SelfTime => "self-time",
            FindingKind::CallDelay => "call-delay",
            FindingKind::QueueDelay => "queue-delay",
            FindingKind::EarlyEnd => "early-end",
            FindingKind::MissingCall => "missing-call",
            FindingKind::NewCall => "new-call",
            FindingKind::RepeatedCall => "repeated-call",
            FindingKind::SilentCallee => "silent-callee",
            FindingKind::Other => "other",
        }
    }
}

/// A number of affected traces among those that could have been affected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Share {
    pub affected: u32,
    pub traces: u32,
}

/// A span that illustrates a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Example {
    pub trace_id: TraceId,
    pub span_id: SpanId,
}

impl Comparison {
    /// Adds the spans of one trace. Each trace must be added only once.
    pub fn add(&mut self, side: Side, spans: &[Span<'_>]) {
        let profile = match side {
            Side::Incident => &mut self.incident,
            Side::Normal => &mut self.normal,
        };
        profile.add(&mut self.names, spans);
    }

    /// Marks the result as incomplete, for a reason given as a sentence.
    pub fn mark_incomplete(&mut self, reason: String) {
        self.warnings.push(reason);
    }

    /// Compares the two sides.
    pub fn finish(mut self) -> Incident {
        if self.names.is_full() {
            self.mark_incomplete(format!(
                "A service has more span names than its share of the limit of {OPERATIONS_MAX} operations; the spans of its other operations were ignored."
            ));
        }
        let sides = Sides::new(&self.names, &self.incident, &self.normal);
        let changes = [errors::find, latency::find, shape::find].map(|find| find(&sides));
        let mut suspects = ranking::rank(&sides, changes.into_iter().flatten().collect());
        let complete = self.warnings.is_empty();
        let mut warnings = self.warnings;
        if suspects.len() > SUSPECTS_MAX {
            let count = suspects.len();
            warnings.push(format!(
                "{count} services have changed; the first {SUSPECTS_MAX} are listed."
            ));
            suspects.truncate(SUSPECTS_MAX);
        }
        warnings.extend(about_size(
            self.incident.traces.len(),
            self.normal.traces.len(),
        ));
        Incident {
            incident: self.incident.traffic(),
            normal: self.normal.traffic(),
            suspects,
            complete,
            warnings,
        }
    }
}

fn about_size(incident: usize, normal: usize) -> Option<String> {
    match (incident, normal) {
        (0, _) => Some("There are no traces from the time of the incident.".to_owned()),
        (_, 0) => Some(
            "There are no normal traces to compare with, so only errors are listed.".to_owned(),
        ),
        (FEW_TRACES.., FEW_TRACES..) => None,
        _ => Some(format!(
            "With {} from the incident and {}, only drastic changes are found.",
            counted(incident, "trace"),
            counted(normal, "normal trace")
        )),
    }
}

/// Nanoseconds since 1970 do not fit into the numbers of JavaScript.
mod decimal {
    use serde::{Deserialize, Deserializer};

    pub(super) use crate::report::as_text as serialize;

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}
