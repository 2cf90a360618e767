//! Saves the second lookup of a new trace.
//!
//! The collector looks a trace up before it seals it, and the put must know again that the trace is new. In a large store, these
//! lookups are the main cost that an empty store does not have. Only a put creates a head, and it advances the store's position
//! before it releases the writer. So a trace that was absent at a position is absent for a put that begins at that position.

use ahash::HashSet;
use quorate_trace::TraceId;
use std::sync::atomic::Ordering;

use super::head::Head;
use super::{Tree, Writer};
use crate::StoreError;

/// Several rounds of sealing. Further traces are looked up twice.
const TRACES_MAX: usize = 4096;

/// Traces that were not found by lookups that began at `position`.
#[derive(Default)]
pub(super) struct Absent {
    position: u64,
    traces: HashSet<TraceId>,
}

impl Tree {
    /// Looks up a trace that is likely to be put next.
    pub(super) fn head_before_put(&self, trace: TraceId) -> Result<Option<Head>, StoreError> {
        // The position is read first, so that a put during the lookup makes the result outdated.
        let position = self.position.load(Ordering::Acquire);
        let head = self.head(trace)?;
        let mut absent = self.absent.lock();
        if absent.position < position {
            absent.position = position;
            absent.traces.clear();
        }
        if head.is_none() && absent.position == position && absent.traces.len() < TRACES_MAX {
            absent.traces.insert(trace);
        }
        Ok(head)
    }

    /// Looks up a trace for a put. The locked writer ensures that no other put is between its commit and the new position.
    pub(super) fn head_in_put(
        &self,
        _: &Writer,
        trace: TraceId,
    ) -> Result<Option<Head>, StoreError> {
        let position = self.position.load(Ordering::Acquire);
        let absent = self.absent.lock();
        if absent.position == position && absent.traces.contains(&trace) {
            return Ok(None);
        }
        drop(absent);
        self.head(trace)
    }
}
