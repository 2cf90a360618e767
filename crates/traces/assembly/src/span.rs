//! Spans as assembly sees them: identity, parent and memory cost.

use quorate_trace::{Completeness, SpanId, SpanKey, TraceId};

/// A time in milliseconds since some moment that all callers agree on. Only differences matter, and
/// that it does not go back: take it from a monotonic clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Millis(pub u64);

impl Millis {
    /// Later than anything.
    pub(crate) const NEVER: Self = Millis(u64::MAX);

    /// This time, `millis` later.
    pub fn after(self, millis: u64) -> Self {
        Millis(self.0.saturating_add(millis))
    }

    /// Milliseconds from `earlier` to this time; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// A span that arrives.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Arrival<S> {
    pub trace: TraceId,
    /// The span's identity within its trace.
    pub span: SpanKey,
    /// The parent's id; `None` for a root.
    pub parent: Option<SpanId>,
    /// Memory accounted to the span, in bytes: its share of the memory that the payload keeps alive.
    pub bytes: u32,
    /// The caller's handle to the span's content.
    pub payload: S,
}

/// A span within an open trace, and so without a trace id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OpenSpan<S> {
    /// The span's identity within its trace.
    pub span: SpanKey,
    /// The parent's id; `None` for a root.
    pub parent: Option<SpanId>,
    /// Memory accounted to the span, in bytes.
    pub bytes: u32,
    /// The caller's handle to the span's content.
    pub payload: S,
}

impl<S> From<Arrival<S>> for OpenSpan<S> {
    fn from(arrival: Arrival<S>) -> Self {
        OpenSpan {
            span: arrival.span,
            parent: arrival.parent,
            bytes: arrival.bytes,
            payload: arrival.payload,
        }
    }
}

/// The stored state of a trace: the last revision, and all spans of all revisions with their parents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Base {
    /// The last revision, counted from 1.
    pub revision: u32,
    /// Every stored span and its parent.
    pub spans: Vec<(SpanKey, Option<SpanId>)>,
}

/// The stored state of a large trace, reduced to what concerns the open spans being judged. All lists are sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    /// The last revision, counted from 1.
    pub revision: u32,
    /// The verdict on that revision.
    pub completeness: Completeness,
    /// The open spans that are already stored.
    pub stored: Vec<SpanKey>,
    /// Ids of open spans and of their parents that a stored span has as its own id.
    pub there: Vec<SpanId>,
    /// Ids of open spans and of their parents that a stored span names as its parent.
    pub named: Vec<SpanId>,
}
