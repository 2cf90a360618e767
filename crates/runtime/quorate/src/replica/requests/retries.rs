//! The check that keeps a refusal from hiding the effect of an earlier attempt.
//!
//! A limit refuses a command without knowing whether it is a retry. So before `apply_in` reports `Busy`, it reads its session as a
//! query would. The lookups that wait together share one read, because an overloaded leader refuses many commands.

use crate::replica::{Outcome, Replica, RequestError, SessionId, SubmitError};
use crate::{StateMachine, Wire};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The outcome of an earlier attempt, or `None` if none was applied.
type Found<R> = Option<Outcome<R>>;

/// A session, a sequence number, and the way to their caller.
type Lookup<R> = (SessionId, u64, oneshot::Sender<Found<R>>);

/// The lookups of one replica, whose responses have the type `R`.
pub(in crate::replica) struct Lookups<R> {
    waiting: Mutex<Vec<Lookup<R>>>,
    /// Locked by the caller that reads for all others.
    turn: tokio::sync::Mutex<()>,
}

impl<R> Lookups<R> {
    pub(in crate::replica) fn new() -> Self {
        Lookups {
            waiting: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// The result of a command that was refused as busy: the outcome of an earlier attempt, `Busy` if none was applied, or `Unknown`
    /// if the session cannot be read.
    pub(in crate::replica) async fn outcome_after_refusal(
        &self,
        session: SessionId,
        sequence: u64,
    ) -> Result<Outcome<S::Response>, RequestError> {
        let (waiting, mut reservation) = (&self.0.shared.waiting, None);
        let reason = waiting.latest_refusal();
        self.0.relay.reserve_for_retry(&mut reservation);
        match timeout(self.request_timeout(), self.look_up(session, sequence)).await {
            Ok(Ok(Some(outcome))) => self.check_kept().map(|()| outcome),
            Ok(Ok(None)) => {
                // `why_busy` may have forgotten the reason during the read.
                if let Some(reason) = reason {
                    waiting.refuse(reason);
                }
                Err(RequestError::Busy)
            }
            Ok(Err(_)) | Err(_) => Err(self.explain(SubmitError::Unknown)),
        }
    }

    async fn look_up(
        &self,
        session: SessionId,
        sequence: u64,
    ) -> Result<Found<S::Response>, SubmitError> {
        let (lookups, engine) = (&self.0.lookups, &self.0.engine);
        let (sender, mut receiver) = oneshot::channel();
        lookups.waiting.lock().push((session, sequence, sender));
        let _turn = lookups.turn.lock().await;
        if let Ok(found) = receiver.try_recv() {
            return Ok(found);
        }
        // If this read fails or is dropped, the other callers read when their turn comes.
        let batch = std::mem::take(&mut *lookups.waiting.lock());
        let index = self.read_index().await?;
        if self.0.shared.applied() < index {
            let reached = engine.reach(index).await;
            reached.map_err(|_| SubmitError::Stopped)?;
        }
        let found = engine.look(move |machine| {
            for (session, sequence, sender) in batch {
                // An error means that the caller has gone.
                let _ = sender.send(machine.replicated.outcome_of(session, sequence));
            }
            machine.replicated.outcome_of(session, sequence)
        });
        found.await.map_err(|_| SubmitError::Stopped)
    }
}
