//! The spans of a read.
//!
//! The caller owns them. Without a majority, a query stays queued after its caller has timed out. A span in that queue would
//! keep all its ancestors open, and so the trace would not be exported during the outage that it explains.

use crate::NodeId;
use crate::spans::{Fallible, caller, child_span};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tracing::Span;

/// The spans of a read, if its caller has a span. They end as cancelled unless [`ReadSpan::end`] is called.
pub(crate) struct ReadSpan(Option<Arc<Mutex<OpenRead>>>);

/// Lets another task report the progress of a read without keeping its spans open.
#[derive(Default)]
pub(crate) struct ReadProgress(Weak<Mutex<OpenRead>>);

struct OpenRead {
    /// The present wait. It is declared first, so that it ends first.
    stage: Fallible,
    span: Fallible,
}

impl ReadSpan {
    pub(crate) fn local(member: NodeId) -> Self {
        Self::new(member, "local", |_| Span::none())
    }

    /// Begins with the wait until a majority has confirmed the leader, or its lease has.
    pub(crate) fn linearizable(member: NodeId) -> Self {
        Self::new(member, "linearizable", |read| {
            child_span!(read, "confirm leader")
        })
    }

    fn new(member: NodeId, level: &str, first_stage: fn(&Span) -> Span) -> Self {
        let member = i64::from(member.0);
        let span = child_span!(
            caller(),
            "read",
            quorate.member = member,
            quorate.level = level
        );
        ReadSpan((!span.is_disabled()).then(|| {
            let (stage, span) = (Fallible::new(first_stage(&span)), Fallible::new(span));
            Arc::new(Mutex::new(OpenRead { stage, span }))
        }))
    }

    pub(crate) fn progress(&self) -> ReadProgress {
        ReadProgress(self.0.as_ref().map(Arc::downgrade).unwrap_or_default())
    }

    /// Ends the read and its present wait, with the `error.type` of a failure.
    pub(crate) fn end(self, failure: Option<&'static str>) {
        if let Some(read) = self.0 {
            let read = &mut *read.lock();
            (read.stage.failure, read.span.failure) = (failure, failure);
        }
    }
}

impl ReadProgress {
    /// Begins the wait until this member has applied the log up to the read's index, and has evaluated the query.
    pub(crate) fn leader_confirmed(&self) {
        if let Some(read) = self.0.upgrade() {
            let read = &mut *read.lock();
            read.stage.failure = None;
            // The stages must not overlap, so the first ends before the second is created.
            read.stage = Fallible::new(Span::none());
            read.stage = Fallible::new(child_span!(&read.span, "catch up"));
        }
    }
}
