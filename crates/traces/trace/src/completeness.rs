//! The verdict on whether a trace is complete.

use serde::{Deserialize, Serialize};

use crate::SpanId;

/// Why a trace was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The trace has a root, no parent is missing, and no new span arrived during the quiet window.
    Complete,
    /// The deadline passed while the root or a parent was missing, or while spans were still arriving.
    Incomplete,
    /// The trace was sealed early, to stay within the memory limit for open traces. Another revision follows if
    /// more spans arrive.
    Evicted,
}

/// The verdict on a trace, with the evidence for it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Completeness {
    /// Whether the trace is complete.
    pub verdict: Verdict,
    /// Number of distinct spans.
    pub spans: u32,
    /// Number of spans without a parent.
    pub roots: u32,
    /// Ids of missing parents, sorted; [`Completeness::MISSING_MAX`] at most.
    pub missing: Vec<SpanId>,
    /// Number of missing parents, listed or not.
    pub missing_count: u32,
}

impl Completeness {
    /// Maximum number of missing parents listed.
    pub const MISSING_MAX: usize = 1000;
}
