//! The result of a check, for people and for machines: reports, traces, diagrams and counterexample files.

pub(crate) mod counterexample;
mod svg;
pub(crate) mod trace;
pub(crate) mod xml;

use crate::Trace;
use serde::{Deserialize, Serialize};

/// The result of a safety check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The protocol.
    pub protocol: String,
    /// The bounds within which states were explored.
    pub bounds: Vec<Bound>,
    /// The worker threads.
    pub threads: usize,
    /// States generated, repetitions included.
    pub states: usize,
    /// Distinct states.
    pub unique: usize,
    /// Steps on the longest path explored, the initial state counted as one. A depth-first search
    /// goes much deeper than the shortest way to the same states.
    pub depth: usize,
    /// Duration of the search.
    pub seconds: f64,
    /// Peak resident memory of the process during the search; `None` if the system does not report it.
    pub peak_rss_bytes: Option<u64>,
    /// Resident memory of the process when the search began.
    pub initial_rss_bytes: Option<u64>,
    /// Why the search ended before the whole bounded space was explored, if it did.
    pub stopped: Option<Stop>,
    /// The properties, in the order in which they were given.
    pub properties: Vec<PropertyReport>,
}

/// Why a search ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stop {
    /// A property that must always hold was violated.
    Violation,
    /// The limit of states was reached.
    States,
    /// The limit of time was reached.
    Time,
    /// The limit of memory was reached.
    Memory,
    /// The interrupt flag was set.
    Interrupted,
}

/// One bound as it is printed beside a result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// The name of the bounded quantity.
    pub name: String,
    /// The largest value explored.
    pub limit: u64,
}

impl Bound {
    /// Stores `limit` in `field` and returns true, if it fits the field's type; for [`Protocol::set_bound`](crate::Protocol::set_bound).
    pub fn assign<T: TryFrom<u64>>(field: &mut T, limit: u64) -> bool {
        T::try_from(limit).map(|limit| *field = limit).is_ok()
    }
}

/// Whether a property must hold in every state or in at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Expectation {
    /// In every state: safety.
    Always,
    /// In at least one state: evidence that the model does what it is meant to explore.
    Sometimes,
}

impl Stop {
    /// The reason as text.
    pub fn text(self) -> &'static str {
        match self {
            Stop::Violation => "a property is violated",
            Stop::States => "the limit of states was reached",
            Stop::Time => "the limit of time was reached",
            Stop::Memory => "the limit of memory was reached",
            Stop::Interrupted => "interrupted",
        }
    }
}

/// The verdict on one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PropertyReport {
    /// The property's name.
    pub name: String,
    /// Whether the property must hold always or sometimes.
    pub expectation: Expectation,
    /// The verdict.
    pub verdict: Verdict,
    /// Steps to the counterexample or example.
    pub length: Option<usize>,
    /// The counterexample or example. A long example, of a depth-first search, is left out. If the bounds leave the
    /// property undecided, the trace has no steps, only the [reason](PropertyReport::reason).
    pub trace: Option<Trace>,
}

impl PropertyReport {
    /// Why the property is violated, if it gives a reason; or why it is undecided although the search was complete.
    pub fn reason(&self) -> Option<&str> {
        self.trace.as_ref()?.reason.as_deref()
    }
}

/// The verdict of a search on a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The property holds in every state within the bounds.
    Holds,
    /// There is a counterexample.
    Violated,
    /// There is an example.
    Found,
    /// There is no example within the bounds: the model does not do what it was made to explore.
    NotFound,
    /// The search ended before the property was decided, or the bounds leave nothing to decide it on.
    Undecided,
    /// There is a counterexample, and there must be one: the protocol is a known-bad design.
    Refuted,
    /// There is no counterexample where there must be one.
    Survived,
}

impl Verdict {
    /// The verdict as text.
    pub fn text(self) -> &'static str {
        match self {
            Verdict::Holds => "holds",
            Verdict::Violated => "violated",
            Verdict::Found => "found",
            Verdict::NotFound => "not found",
            Verdict::Undecided => "undecided",
            Verdict::Refuted => "refuted as expected",
            Verdict::Survived => "not refuted",
        }
    }
}

impl Verdict {
    /// Whether this is an expected verdict: `Holds`, `Found` or `Refuted`.
    pub fn is_as_it_should_be(self) -> bool {
        matches!(self, Verdict::Holds | Verdict::Found | Verdict::Refuted)
    }
}

impl Report {
    /// Whether the whole bounded space was explored.
    pub fn complete(&self) -> bool {
        self.stopped.is_none()
    }

    /// Whether everything that must hold holds, everything that must be reachable was reached, and a
    /// known-bad design was refuted.
    pub fn passed(&self) -> bool {
        self.properties
            .iter()
            .all(|property| property.verdict.is_as_it_should_be())
    }

    /// The violated properties.
    pub fn violations(&self) -> impl Iterator<Item = &PropertyReport> {
        self.properties
            .iter()
            .filter(|property| property.verdict == Verdict::Violated)
    }

    /// The property of that name.
    pub fn property(&self, name: &str) -> Option<&PropertyReport> {
        self.properties.iter().find(|p| p.name == name)
    }

    /// States generated a second.
    pub fn rate(&self) -> f64 {
        self.states as f64 / self.seconds.max(1e-6)
    }

    /// The report as JSON.
    ///
    /// # Errors
    ///
    /// None that is known: the report holds nothing that JSON cannot.
    pub fn to_json(&self) -> serde_json::Result<String> {
        serde_json::to_string_pretty(self)
    }
}
