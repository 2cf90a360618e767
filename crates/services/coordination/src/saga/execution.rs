//! Runs one saga under its lock: requests, retries and the stored progress.

use std::time::Duration;

use bytes::Bytes;
use quorate::spans::{Fallible, back_off, child_span, during, wait_span};
use quorate_kv::backup::{RESTORING, is_restore_mark};
use quorate_kv::client::is_denied;
use quorate_kv::{Expected, Item};
use quorate_saga::Saga;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use super::mark::{Mark, Wait};
use super::pending::Seen;
use super::retries::{Decision, Retries};
use super::secrets::public_text;
use super::slots::Slot;
use super::spans::{saga_span, step_span};
use super::{End, Next, Participants, RunResult, StoredSaga, encoded, place, read};
use crate::hold::Retained;
use crate::{Error, Hold};

/// The interval at which a waiting saga checks whether an operator has undone it.
const UNDO_POLL: Duration = Duration::from_secs(5);

/// The interval at which a saga checks whether the restore of a backup is complete.
const RESTORE_POLL: Duration = Duration::from_millis(250);

/// A step that has to wait for longer than this in all stores each further pause, and a worker then releases its saga.
const UNSTORED_TIME: Duration = Duration::from_secs(5);

/// The shortest pause that is stored. Each one costs a worker three writes.
const STORED_PAUSE_MIN: Duration = Duration::from_secs(3);

/// One request for a step or its compensation.
pub struct Attempt<'a> {
    pub(super) key: &'a str,
    pub(super) step: &'a str,
    pub(super) next: Next,
    #[cfg_attr(not(feature = "worker"), expect(dead_code))]
    pub(super) lock: Option<Retained>,
}

/// How the holder of a saga's lock has come to run it.
#[derive(Clone, Copy)]
pub(super) enum Start {
    /// The holder has stored the saga under this lock.
    Created,
    /// The saga is to continue now, even if it waits to retry.
    Requested,
    /// A worker was offered the saga in this state.
    #[cfg_attr(not(feature = "worker"), expect(dead_code))]
    Offered(Seen),
}

/// Runs a saga from its stored progress. The result is [`RunResult::Taken`] if a worker is to release it.
pub(super) async fn execute(
    hold: &Hold,
    name: &str,
    participants: &impl Participants,
    mut start: Start,
    mut slot: Slot,
) -> Result<RunResult, Error> {
    let mut span = Fallible::new(saga_span());
    loop {
        let executed = execute_stored(hold, name, participants, start, &mut slot);
        if let Some(result) = executed.instrument(span.clone()).await.transpose() {
            span.failure = match &result {
                Ok(RunResult::Ended(End::Undone)) => Some("undone"),
                Ok(RunResult::Stuck(_)) => Some("stuck"),
                Ok(_) => None,
                Err(_) => Some("failed"),
            };
            return result;
        }
        if let Start::Created = start {
            start = Start::Requested;
        }
        let wait = Fallible::new(child_span!(&*span, "wait for restore"));
        let waited = tokio::select! {
            biased;
            () = hold.lost() => Err(hold.why_lost()),
            waited = wait_for_restore(hold, name, &slot) => waited,
        };
        if let Err(error) = wait.end(waited) {
            return span.end(Err(error));
        }
    }
}

/// Whether a backup is being restored. A client that may run only some sagas cannot find out.
async fn is_restoring(hold: &Hold) -> Result<bool, Error> {
    match hold.store().get(RESTORING).await {
        Err(error) if is_denied(&error) => Ok(false),
        mark => Ok(mark?.is_some_and(|item| is_restore_mark(&item))),
    }
}

async fn wait_for_restore(hold: &Hold, name: &str, slot: &Slot) -> Result<(), Error> {
    let mut warned = false;
    while is_restoring(hold).await? {
        if !std::mem::replace(&mut warned, true) {
            tracing::warn!("saga {name} waits until the restore of a backup is complete");
        }
        sleep(RESTORE_POLL).await;
        slot.note_restore();
    }
    Ok(())
}

/// The key of a saga, at the revision that its runner has last read or written. A restore and an operator's undo do
/// not wait for the saga's lock, so the runner must notice that the key was replaced.
struct Place<'a> {
    hold: &'a Hold,
    key: String,
    revision: u64,
    mark: Mark,
}

impl Place<'_> {
    /// Stores `value` in place of `old`. Returns `false` if the key has another saga, or a restore may have written it.
    async fn update(&mut self, old: &StoredSaga, value: Vec<u8>) -> Result<bool, Error> {
        let (store, value) = (self.hold.store(), Bytes::from(value));
        loop {
            let expected = Expected::Revision(self.revision);
            let swap = store.compare_and_swap(self.key.clone(), expected, value.clone());
            let swap = swap.await?;
            if let Some(revision) = swap.revision {
                self.revision = revision;
                return Ok(true);
            }
            // An operator's retry changes only the wait, and must not discard the reply to an attempt.
            let is_old = |item: &Item| read(&item.value).is_ok_and(|saga| saga == *old);
            match swap.current.filter(is_old) {
                Some(item) if !is_restoring(self.hold).await? => self.revision = item.revision,
                _ => return Ok(false),
            }
        }
    }

    async fn is_replaced(&self) -> Result<bool, Error> {
        let item = self.hold.store().get(self.key.clone()).await?;
        Ok(item.is_none_or(|item| item.revision != self.revision))
    }

    async fn until_replaced(&self) {
        loop {
            sleep(UNDO_POLL).await;
            // A lasting failure ends the session, and with it this wait.
            if let Ok(true) = self.is_replaced().await {
                return;
            }
        }
    }

    /// Waits for `pause` and then for `slot`. Returns `false` if a restore has begun or the key was replaced.
    async fn wait(&self, pause: Duration, slot: &mut Slot) -> Result<bool, Error> {
        let waited = async {
            if !pause.is_zero() {
                back_off(pause).await;
            }
            if !slot.try_acquire() {
                during(wait_span!("wait for slot"), slot.acquire()).await;
            }
        };
        tokio::select! {
            () = waited => Ok(!self.is_replaced().await? && !is_restoring(self.hold).await?),
            () = self.until_replaced() => Ok(false),
        }
    }
}

/// Reads a saga and runs it. Returns `None` if a restore has begun or the saga's key was replaced.
async fn execute_stored(
    hold: &Hold,
    name: &str,
    participants: &impl Participants,
    start: Start,
    slot: &mut Slot,
) -> Result<Option<RunResult>, Error> {
    let item = hold.store().get(place(name)).await?;
    // This comes second, because a restore that has written the key has set its mark before.
    if is_restoring(hold).await? {
        return Ok(None);
    }
    let Some(item) = item else {
        return Ok(Some(RunResult::Unknown));
    };
    let mut kept = read(&item.value)?;
    let mut mark = Mark::of(&kept, &item.value);
    match (&mut mark.waiting, start) {
        (None, _) => {}
        // Another worker has made the attempt that was due.
        (Some(wait), Start::Offered(seen)) if seen.until_ms != Some(wait.until_ms) => {
            return Ok(Some(RunResult::Taken));
        }
        (Some(wait), Start::Offered(seen)) => wait.end(slot.time_since(seen.at)),
        (Some(wait), _) => wait.end(Duration::ZERO),
    }
    let is_untouched = !mark.started && kept.progress == Saga::new(kept.progress.steps());
    let mut stored = Place {
        hold,
        key: place(name),
        revision: item.revision,
        mark,
    };
    if is_untouched
        && kept.stuck.is_none()
        && kept.progress.next().is_ok()
        && !stored.update(&kept, Mark::default().encode(&kept)).await?
    {
        return Ok(None);
    }
    let mut is_resumed = !matches!(start, Start::Created) && !is_untouched;
    loop {
        if let Some(why) = kept.stuck {
            return Ok(Some(RunResult::Stuck(why)));
        }
        let next = match kept.progress.next() {
            Ok(next) => next,
            Err(end) => return Ok(Some(RunResult::Ended(end))),
        };
        if !slot.follow(&kept) {
            // A worker takes the saga again when it has room for this participant.
            return Ok(Some(RunResult::Taken));
        }
        let (Next::Do(number) | Next::Undo(number)) = next;
        let retries = match &stored.mark.waiting {
            Some(wait) => Retries::restored(participants.attempts(), wait.history, Instant::now()),
            None => Retries::new(participants.attempts(), is_resumed),
        };
        let requests = request(&mut stored, name, &kept, next, participants, retries, slot);
        let mut span = Fallible::new(step_span(next));
        let decision = tokio::select! {
            biased;
            () = hold.lost() => return Err(hold.why_lost()),
            decision = requests.instrument(span.clone()) => decision,
        };
        span.failure = match &decision {
            Ok(Some(Decision::Refused(_))) => Some("refused"),
            Ok(Some(Decision::Stuck(_))) => Some("stuck"),
            Ok(_) => None,
            Err(_) => Some("failed"),
        };
        drop(span);
        let Some(decision) = decision? else {
            return Ok(None);
        };
        let old = kept.clone();
        match (decision, next) {
            (Decision::Done, _) => kept.progress.succeeded(next),
            (Decision::Refused(why), _) => {
                tracing::warn!("saga {name}: step {number} was refused, all are undone: {why}");
                kept.progress.refused(number);
            }
            (Decision::Stuck(why), Next::Do(_)) => {
                kept.stuck = Some(format!("step {number} cannot be done: {why}"));
            }
            (Decision::Stuck(why), Next::Undo(_)) => {
                kept.stuck = Some(format!("step {number} cannot be undone: {why}"));
            }
            (Decision::Retry(_) | Decision::Overdue(..), _) => return Ok(Some(RunResult::Taken)),
        }
        (stored.mark, is_resumed) = (Mark::default(), false);
        let has_more = kept.stuck.is_none() && kept.progress.next().is_ok();
        if !stored.update(&old, encoded(&kept)).await? || has_more && is_restoring(hold).await? {
            return Ok(None);
        }
    }
}

/// Repeats the request for `next` until it has a result, or a worker has stored a pause. Returns `None` if a restore has
/// begun or the key was replaced.
async fn request(
    stored: &mut Place<'_>,
    name: &str,
    saga: &StoredSaga,
    next: Next,
    participants: &impl Participants,
    mut retries: Retries,
    slot: &mut Slot,
) -> Result<Option<Decision>, Error> {
    let (Next::Do(number) | Next::Undo(number)) = next;
    let step = saga.steps.get(number as usize).map_or("", String::as_str);
    let key = format!("{name}/{number}");
    let mut has_warned = stored.mark.waiting.is_some();
    if !slot.try_acquire() && !stored.wait(Duration::ZERO, slot).await? {
        return Ok(None);
    }
    loop {
        let attempt = Attempt {
            key: &key,
            step,
            next,
            lock: Some(stored.hold.retain()),
        };
        let reply = participants.attempt(attempt).await;
        let reason = public_text(reply.reason().unwrap_or_default());
        let mut pause = match retries.decide(reply, next, Instant::now()) {
            Decision::Retry(pause) => pause,
            Decision::Overdue(pause, why) => {
                stored.mark.overdue.get_or_insert_with(|| {
                    let why = format!("step {number} cannot be undone: {}", public_text(&why));
                    tracing::warn!("saga {name} needs an operator, and is still retried: {why}");
                    why
                });
                pause
            }
            decision => return Ok(Some(decision)),
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("saga {name}: step {number} waits for its participant: {reason}");
        }
        slot.release();
        let waited = Duration::from_millis(retries.history.elapsed_ms);
        if waited + pause > UNSTORED_TIME || slot.is_crowded() {
            pause = pause.max(STORED_PAUSE_MIN);
            let earlier = stored.mark.waiting.take();
            stored.mark.waiting = Some(Wait::new(&reason, pause, retries.history, earlier));
            let value = stored.mark.encode(saga);
            match stored.update(saga, value).await {
                Ok(false) => return Ok(None),
                Ok(true) if slot.is_of_worker() => return Ok(Some(Decision::Retry(pause))),
                Ok(true) => {}
                // The store may be short of space, for example. The saga then waits here, as in a short pause.
                Err(error) => tracing::debug!("saga {name}: its wait is not stored: {error}"),
            }
        }
        if !stored.wait(pause, slot).await? {
            return Ok(None);
        }
    }
}
