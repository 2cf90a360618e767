//! The requests to a running store that are the same for a member and for an observer.

use super::Store;
use super::progress::Progress;
use super::readers::Readers;
use super::store::decode_response;
use crate::pending::Full;
use crate::replica::observer::OnDrop;
use crate::replica::{NotReady, SessionId};
use crate::spans::{TIMED_OUT, end_as, wait_span};
use crate::{Index, NodeId, RequestError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// One copy of a group's data: a store with its thread.
pub(super) struct LocalCopy<S: Store> {
    /// `None` for an observer.
    pub(super) member: Option<NodeId>,
    pub(super) progress: Arc<Progress>,
    pub(super) readers: Arc<Readers<S>>,
    pub(super) max_wait: Duration,
    pub(super) stall_timeout: Duration,
    /// Whether the store is known to reflect all that was committed before the start, and so all that it has ever shown.
    pub(super) is_past_start: AtomicBool,
}

pub(super) fn refusal(why: NotReady) -> RequestError {
    match why {
        NotReady::Stopped => RequestError::Stopped,
        why => why.into(),
    }
}

impl<S: Store> LocalCopy<S> {
    /// Checks that the store is readable, and applies commands.
    pub(super) fn check_working(&self) -> Result<(), NotReady> {
        self.check_readable()?;
        let progress = &self.progress;
        match progress.is_blocked() {
            true => Err(self.behind(progress.applied().unwrap_or_default().next())),
            false => Ok(()),
        }
    }

    /// Checks that the store runs, and does not wait for an image.
    pub(super) fn check_readable(&self) -> Result<(), NotReady> {
        if self.progress.is_stopping() {
            return Err(self.progress.why_stopped());
        }
        let needed = self.progress.needed_image();
        needed.map_or(Ok(()), |needed| Err(self.behind(needed)))
    }

    /// Fails if the store cannot be read.
    pub(super) fn is_past_start(&self) -> Result<bool, RequestError> {
        self.check_readable().map_err(refusal)?;
        Ok(self.is_past_start.load(Ordering::Acquire))
    }

    pub(super) fn behind(&self, needed: Index) -> NotReady {
        let why = self.progress.activity();
        match self.member {
            Some(member) => NotReady::StoreBehind {
                member,
                needed,
                why,
            },
            None => NotReady::Observer(format!("its store is not up to date: {why}")),
        }
    }

    pub(super) async fn reach(&self, index: Index) -> Result<(), NotReady> {
        let span = wait_span!("apply in store");
        match timeout(self.max_wait, self.progress.reach(index)).await {
            Ok(reached) => span.end(reached),
            Err(_) => end_as(span, Err(self.behind(index)), |_| TIMED_OUT),
        }
    }

    /// The response to the committed command of `session` at `index`.
    pub(super) async fn response(
        &self,
        session: SessionId,
        index: Index,
    ) -> Result<S::Response, RequestError> {
        let unknown = |why| RequestError::Unknown(Some(why));
        let _caller = OnDrop(|| {
            if self.progress.applied() < Some(index) {
                self.progress.with_log(|log| log.note_abandoned());
            }
        });
        self.reach(index).await.map_err(unknown)?;
        let kept = self.progress.inspect(|state| {
            if state.rejection.rejected.contains(&index) {
                return Err(RequestError::Rejected);
            }
            let notes = state.applier.notes();
            Ok(notes.and_then(|it| it.response_to(session, index)).cloned())
        });
        let Some(bytes) = kept? else {
            self.check_readable().map_err(unknown)?;
            return Err(RequestError::ResponseLost);
        };
        decode_response::<S>(bytes).map_err(|error| {
            tracing::warn!(%index, %error, "cannot decode a stored response");
            // The command was applied, and callers check for `Unknown` before they repeat one.
            unknown(NotReady::Unreadable(format!(
                "it was applied, but its response {error}"
            )))
        })
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S::Reader) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.check_readable().map_err(refusal)?;
        let turn = timeout(self.max_wait, self.readers.turn()).await;
        let turn = turn.map_err(|_| {
            let full = Full::Other("the store has run max_reads other reads for all of max_wait");
            self.progress.with_log(|log| _ = log.waiting.refuse(full));
            RequestError::Busy
        })?;
        let turn = turn.ok_or_else(|| refusal(self.progress.why_stopped()))?;
        let result = turn.run(read).await;
        result.ok_or_else(|| refusal(self.progress.why_stopped()))
    }

    pub(super) async fn changed(&self, after: Index) -> Result<Index, RequestError> {
        self.progress.reach(after.next()).await.map_err(refusal)?;
        Ok(self.progress.applied().unwrap_or(after))
    }

    /// Returns once the store and all its readers are dropped.
    pub(super) async fn closed(&self) {
        self.progress.closed().await;
        self.readers.exclude().await;
    }
}
