//! Runs one saga under its lock: requests, retries and the stored progress.

use std::time::Duration;

use quorate::spans::{Fallible, back_off, child_span, during, wait_span};
use quorate_kv::Expected;
use quorate_kv::backup::{RESTORING, is_restore_mark};
use quorate_kv::client::is_denied;
use quorate_saga::Saga;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use super::retries::{Decision, Retries};
use super::slots::Slot;
use super::spans::{saga_span, step_span};
use super::{End, Next, Participants, RunResult, StoredSaga, encoded, place, read};
use crate::hold::Retained;
use crate::{Error, Hold};

/// The interval at which a waiting saga checks whether an operator has undone it.
const UNDO_POLL: Duration = Duration::from_secs(5);

/// The interval at which a saga checks whether the restore of a backup is complete.
const RESTORE_POLL: Duration = Duration::from_millis(250);

/// One request for a step or its compensation.
pub struct Attempt<'a> {
    pub(super) key: &'a str,
    pub(super) step: &'a str,
    pub(super) next: Next,
    #[cfg_attr(not(feature = "worker"), expect(dead_code))]
    pub(super) lock: Option<Retained>,
}

/// The stored value with the fields that [`StoredSaga`] cannot get, and that earlier releases ignore.
#[derive(Serialize)]
struct Marked<'a> {
    #[serde(flatten)]
    saga: &'a StoredSaga,
    #[serde(flatten)]
    mark: Mark,
}

#[derive(Default, Serialize, Deserialize)]
struct Mark {
    /// Whether the first step may have been requested. For later steps, the progress shows that.
    #[serde(default)]
    started: bool,
    /// The reason why the current compensation has not succeeded for an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    overdue: Option<String>,
}

/// The stored value of a saga whose first step may have been requested, or is about to be.
pub(super) fn encoded_as_started(saga: &StoredSaga) -> Vec<u8> {
    encoded_with(saga, None)
}

fn encoded_with(saga: &StoredSaga, overdue: Option<String>) -> Vec<u8> {
    let started = true;
    let mark = Mark { started, overdue };
    serde_json::to_vec(&Marked { saga, mark }).unwrap_or_default()
}

/// The reason why a compensation that is still being retried needs an operator. `value` is the stored form of `saga`.
pub(super) fn overdue(saga: &StoredSaga, value: &[u8]) -> Option<String> {
    let Ok(Next::Undo(_)) = saga.progress.next() else {
        return None;
    };
    serde_json::from_slice::<Mark>(value).ok()?.overdue
}

/// Runs a saga from its stored progress. `is_new` means that the caller has stored it under this `hold`.
pub(super) async fn execute(
    hold: &Hold,
    name: &str,
    participants: &impl Participants,
    mut is_new: bool,
    mut slot: Slot,
) -> Result<RunResult, Error> {
    let mut span = Fallible::new(saga_span());
    loop {
        let executed = execute_stored(hold, name, participants, is_new, &mut slot);
        if let Some(result) = executed.instrument(span.clone()).await.transpose() {
            span.failure = match &result {
                Ok(RunResult::Ended(End::Undone)) => Some("undone"),
                Ok(RunResult::Stuck(_)) => Some("stuck"),
                Ok(_) => None,
                Err(_) => Some("failed"),
            };
            return result;
        }
        is_new = false;
        let wait = Fallible::new(child_span!(&*span, "wait for restore"));
        let waited = tokio::select! {
            biased;
            () = hold.lost() => Err(hold.why_lost()),
            waited = wait_for_restore(hold, name) => waited,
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

async fn wait_for_restore(hold: &Hold, name: &str) -> Result<(), Error> {
    let mut warned = false;
    while is_restoring(hold).await? {
        if !std::mem::replace(&mut warned, true) {
            tracing::warn!("saga {name} waits until the restore of a backup is complete");
        }
        sleep(RESTORE_POLL).await;
    }
    Ok(())
}

/// The key of a saga, at the revision that its runner has last read or written. A restore and an operator's undo do
/// not wait for the saga's lock, so the runner must notice that the key was replaced.
struct Place<'a> {
    hold: &'a Hold,
    key: String,
    revision: u64,
}

impl Place<'_> {
    /// Stores `value`, unless the key was replaced.
    async fn update(&mut self, value: Vec<u8>) -> Result<bool, Error> {
        let (store, expected) = (self.hold.store(), Expected::Revision(self.revision));
        let swapped = store.compare_and_swap(self.key.clone(), expected, value);
        let revision = swapped.await?.revision;
        self.revision = revision.unwrap_or(self.revision);
        Ok(revision.is_some())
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
    is_new: bool,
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
    let (key, revision) = (place(name), item.revision);
    let mut stored = Place {
        hold,
        key,
        revision,
    };
    let mut kept = read(&item.value)?;
    let mark: Mark = serde_json::from_slice(&item.value).unwrap_or_default();
    let is_untouched = !mark.started && kept.progress == Saga::new(kept.progress.steps());
    if is_untouched
        && kept.stuck.is_none()
        && kept.progress.next().is_ok()
        && !stored.update(encoded_as_started(&kept)).await?
    {
        return Ok(None);
    }
    let mut is_resumed = !is_new && !is_untouched;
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
        let retries = Retries::new(participants.attempts(), std::mem::take(&mut is_resumed));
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
            (Decision::Retry(_) | Decision::Overdue(..), _) => continue,
        }
        let has_more = kept.stuck.is_none() && kept.progress.next().is_ok();
        if !stored.update(encoded(&kept)).await? || has_more && is_restoring(hold).await? {
            return Ok(None);
        }
    }
}

/// Repeats the request for `next` until it has a result. Returns `None` if a restore has begun or the key was replaced.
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
    let (mut has_warned, mut is_overdue) = (false, false);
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
        let reason = reply.reason().unwrap_or_default().to_owned();
        let pause = match retries.decide(reply, next, Instant::now()) {
            Decision::Retry(pause) => pause,
            Decision::Overdue(pause, _) if is_overdue => pause,
            Decision::Overdue(pause, why) => {
                is_overdue = true;
                let why = format!("step {number} cannot be undone: {why}");
                tracing::warn!("saga {name} needs an operator, and is still retried: {why}");
                if !stored.update(encoded_with(saga, Some(why))).await? {
                    return Ok(None);
                }
                pause
            }
            decision => return Ok(Some(decision)),
        };
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!("saga {name}: step {number} waits for its participant: {reason}");
        }
        slot.release();
        if !stored.wait(pause, slot).await? {
            return Ok(None);
        }
    }
}
