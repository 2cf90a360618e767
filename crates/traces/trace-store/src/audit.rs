//! The types with which a store reports what it still has, and checks that it can read it.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use quorate_trace::TraceId;

/// How far back a store reaches. Times are those from which the ages of traces are counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reach {
    /// Traces that were stored before this time may have been deleted; `None` if none were.
    pub horizon: Option<SystemTime>,
    /// No trace is older; `None` if the store is empty.
    pub oldest: Option<SystemTime>,
    /// As [`Figures::stored_bytes`](crate::Figures::stored_bytes).
    pub stored_bytes: u64,
}

/// The place at which [`TraceStore::verify`](crate::TraceStore::verify) continues. The default is the beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bookmark {
    pub(crate) part: u32,
    pub(crate) after: Option<Vec<u8>>,
}

/// The traces that a store has lost to damage, and that have not expired yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The traces of which some or all spans are lost.
    pub traces: Vec<Lost>,
    /// Whether further traces may be lost, whose ids are unknown.
    pub has_unnamed: bool,
    /// Whether the damage cannot be cut out while the store is open. The store is rebuilt when it is next opened.
    pub needs_rebuild: bool,
    /// The latest error of a read that could not reach the files, as opposed to one sector or file, which is damage. It stays
    /// until a verification has read the whole store.
    pub read_error: Option<String>,
}

impl Damage {
    /// Whether no loss is known. A [`Damage::read_error`] does not count as one.
    pub fn is_none(&self) -> bool {
        self.traces.is_empty() && !self.has_unnamed && !self.needs_rebuild
    }
}

/// A trace of which some or all spans are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lost {
    /// The trace.
    pub trace: TraceId,
    /// A copy with this revision, or a later one, has the lost spans.
    pub revision: u32,
    /// A range of times that includes the trace, in nanoseconds since 1970.
    pub range_ns: RangeInclusive<u64>,
    /// As [`Listed::stored_at`](crate::Listed::stored_at).
    pub stored_at: SystemTime,
}

impl Lost {
    /// Describes a trace that another store has reported as lost.
    pub fn new(
        trace: TraceId,
        revision: u32,
        range_ns: RangeInclusive<u64>,
        stored_at: SystemTime,
    ) -> Lost {
        Lost {
            trace,
            revision,
            range_ns,
            stored_at,
        }
    }
}
