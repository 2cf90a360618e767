//! Runs one saga under its lock: requests, retries and the stored progress.

use std::sync::Arc;
use std::time::Duration;

use quorate_kv::Expected;
use quorate_kv::backup::{RESTORING, is_restore_mark};
use quorate_kv::client::is_denied;
use quorate_process::spans::{self, Fallible};
use quorate_process::{child_span, root_span};
use quorate_saga::Saga;
use serde::{Deserialize, Serialize};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};
use tracing::{Instrument, Span};

use super::{End, Next, Participants, RunResult, StepResult, StoredSaga, encoded, place, read};
use crate::hold::Retained;
use crate::{Error, Hold};

/// The time before a request is repeated for the first time; it doubles each time.
pub const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The longest one.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The shortest pause after a participant has asked to wait, since such requests use no attempts.
const ASKED_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The time for which a participant can postpone one step or compensation.
const POSTPONED_MAX: Duration = Duration::from_secs(60 * 60);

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

/// A [`StepResult`], or one of the responses whose meaning depends on earlier attempts.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    Plain(StepResult),
    /// The request may have arrived, and the participant may still be executing it.
    Unanswered(String),
    /// A refusal, or the report that an earlier request is still being executed.
    Conflict(String),
    /// The participant asks for another request, after the given time if there is one.
    Postponed {
        why: String,
        after: Option<Duration>,
        is_running: bool,
    },
}

/// The stored value with a field that [`StoredSaga`] cannot get, and that earlier releases ignore.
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
}

/// The stored value of a saga whose first step is about to be requested.
pub(super) fn encoded_as_started(saga: &StoredSaga) -> Vec<u8> {
    let mark = Mark { started: true };
    serde_json::to_vec(&Marked { saga, mark }).unwrap_or_default()
}

/// A saga's share of a worker's concurrency. The default is not limited.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) slots: Option<Arc<Semaphore>>,
    pub(super) permit: Option<OwnedSemaphorePermit>,
}

impl Slot {
    pub(super) async fn acquire(&mut self) {
        if let (Some(slots), None) = (&self.slots, &self.permit) {
            self.permit = Arc::clone(slots).acquire_owned().await.ok();
        }
    }

    /// Lets other sagas run for `time`.
    async fn pause(&mut self, time: Duration) {
        self.permit = None;
        sleep(time).await;
        self.acquire().await;
    }
}

/// What follows a reply.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    Done,
    Refused(String),
    Retry(Duration),
    Stuck(String),
}

/// The attempts at one step or compensation.
pub struct Retries {
    attempts_max: u32,
    failed: u32,
    postponed: u32,
    first_postponed: Option<Instant>,
    /// Whether a request of this worker may still be running at the participant.
    may_be_running: bool,
    /// Whether an earlier worker may have sent a request.
    is_resumed: bool,
}

impl Retries {
    pub fn new(attempts_max: u32, is_resumed: bool) -> Self {
        Retries {
            attempts_max,
            failed: 0,
            postponed: 0,
            first_postponed: None,
            may_be_running: false,
            is_resumed,
        }
    }

    pub fn decide(&mut self, reply: Reply, next: Next, now: Instant) -> Decision {
        let can_refuse = matches!(next, Next::Do(_));
        // Most requests of an earlier worker have ended, so a conflict that outlasts all attempts is a refusal.
        let in_doubt =
            self.may_be_running || (self.is_resumed && self.failed + 1 < self.attempts_max);
        match reply {
            Reply::Plain(StepResult::Done) => Decision::Done,
            Reply::Plain(StepResult::Refused(why)) if can_refuse => Decision::Refused(why),
            Reply::Conflict(why) if can_refuse && !in_doubt => Decision::Refused(why),
            Reply::Plain(StepResult::Refused(why) | StepResult::Later(why))
            | Reply::Conflict(why) => self.fail(why),
            Reply::Unanswered(why) => {
                self.may_be_running = true;
                self.fail(why)
            }
            Reply::Postponed {
                why,
                after,
                is_running,
            } => {
                self.may_be_running |= is_running;
                self.postpone(&why, after, now)
            }
        }
    }

    fn fail(&mut self, why: String) -> Decision {
        self.failed += 1;
        match self.failed < self.attempts_max {
            true => Decision::Retry(backoff(self.failed)),
            false => Decision::Stuck(why),
        }
    }

    fn postpone(&mut self, why: &str, after: Option<Duration>, now: Instant) -> Decision {
        self.postponed += 1;
        let pause = after.unwrap_or_else(|| backoff(self.postponed));
        let pause = pause.max(ASKED_PAUSE_MIN);
        let waited = now - *self.first_postponed.get_or_insert(now);
        match waited.saturating_add(pause) <= POSTPONED_MAX {
            true => Decision::Retry(pause),
            false => Decision::Stuck(format!(
                "the participant asks to wait for more than {} seconds in all: {why}",
                POSTPONED_MAX.as_secs()
            )),
        }
    }
}

fn backoff(retry: u32) -> Duration {
    (FIRST_PAUSE * 2_u32.saturating_pow(retry - 1)).min(LONGEST_PAUSE)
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
        tokio::select! {
            biased;
            () = hold.lost() => return Err(hold.why_lost()),
            waited = wait_for_restore(hold, name) => waited?,
        }
    }
}

/// A worker's saga is a trace of its own, because the context of the client that has started it is not stored.
fn saga_span() -> Span {
    match spans::caller() {
        caller if caller.is_disabled() => spans::begin(None, &|| root_span!("saga")),
        caller => child_span!(caller, "saga"),
    }
}

/// The span of all attempts at a step or its compensation. Their requests carry its context.
fn step_span(next: Next) -> Span {
    match next {
        Next::Do(number) => child_span!(
            spans::caller(),
            "step",
            otel.kind = "client",
            quorate.step = i64::from(number)
        ),
        Next::Undo(number) => child_span!(
            spans::caller(),
            "compensation",
            otel.kind = "client",
            quorate.step = i64::from(number)
        ),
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

/// The key of a saga, at the revision that its runner has last read or written. A restore does not take the saga's lock,
/// so the runner must notice that the key was replaced.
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

    /// Whether a restore has begun, or a whole one has replaced the key.
    async fn is_outdated(&self) -> Result<bool, Error> {
        let item = self.hold.store().get(self.key.clone()).await?;
        Ok(item.is_none_or(|item| item.revision != self.revision)
            || is_restoring(self.hold).await?)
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
        let (Next::Do(number) | Next::Undo(number)) = next;
        let step = kept.steps.get(number as usize).map_or("", String::as_str);
        let key = format!("{name}/{number}");
        let mut retries = Retries::new(participants.attempts(), std::mem::take(&mut is_resumed));
        let requests = async {
            loop {
                let attempt = Attempt {
                    key: &key,
                    step,
                    next,
                    lock: Some(hold.retain()),
                };
                let reply = participants.attempt(attempt).await;
                if let (Reply::Postponed { why, .. }, 0) = (&reply, retries.postponed) {
                    tracing::warn!("saga {name}: step {number} waits for its participant: {why}");
                }
                match retries.decide(reply, next, Instant::now()) {
                    Decision::Retry(pause) => slot.pause(pause).await,
                    decision => return Ok::<_, Error>(Some(decision)),
                }
                if stored.is_outdated().await? {
                    return Ok(None);
                }
            }
        };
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
            (Decision::Retry(_), _) => continue,
        }
        let has_more = kept.stuck.is_none() && kept.progress.next().is_ok();
        if !stored.update(encoded(&kept)).await? || has_more && is_restoring(hold).await? {
            return Ok(None);
        }
    }
}
