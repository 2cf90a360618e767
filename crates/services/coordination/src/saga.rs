//! Sagas: steps that each take effect by themselves, and are undone if one of them cannot be done.
//!
//! A saga's progress is in the key-value store, below `saga/`. The holder of the lock of the same name runs it; if that
//! holder is lost, another worker continues. [`quorate_saga`] has the rules, and the state that participants keep for
//! each step.

#[cfg(feature = "worker")]
mod caller;
pub(crate) mod execution;
mod mark;
pub(crate) mod offers;
mod pending;
#[cfg(feature = "worker")]
pub(crate) mod request;
pub(crate) mod retries;
mod secrets;
pub(crate) mod slots;
mod spans;
#[cfg(feature = "worker")]
mod step_program;
#[cfg(feature = "worker")]
pub(crate) mod steps;
#[cfg(feature = "worker")]
mod worker;

#[cfg(feature = "worker")]
pub use self::{
    caller::Caller,
    steps::{Allowed, Origin, StepsError, parse_steps},
    worker::Worker,
};
#[doc(hidden)]
pub use mark::{Mark, Wait};
pub use pending::Pending;
pub use quorate_saga::{End, Next, Part};

use self::execution::{Attempt, Start, execute};
use self::retries::Reply;
use self::slots::Slot;
use crate::waiting::warn_if_long;
use crate::{Error, Hold, LockRequest, Session};
use quorate_kv::backup::{RESTORING, is_restore_mark};
use quorate_kv::client::{Client, ClientError};
use quorate_process::task::Boxed;
use quorate_saga::Saga;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Where sagas are kept, and the names of their locks begin.
#[doc(hidden)]
pub const PREFIX: &str = "saga/";
/// The first key after all of them.
#[doc(hidden)]
pub const AFTER: &str = "saga0";

/// The size of a new saga: less than half a value, so that a reason that quotes a step still fits.
const BYTES_MAX: usize = 500 << 10;

/// The default of [`Participants::attempts`], with which time limits the retries: a step is retried for an hour after its
/// first failure, and a compensation until it succeeds.
// `u32::MAX` retries for ever, and 0 or 1 never retries.
pub const NO_ATTEMPT_LIMIT: u32 = u32::MAX - 1;

/// The stored state of a saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSaga {
    /// The description of each step, which is passed to its participant.
    pub steps: Vec<String>,
    /// The progress through the steps and compensations.
    pub progress: Saga,
    /// The reason why the saga waits for an operator. No worker continues it while this is set.
    pub stuck: Option<String>,
}

/// A participant's response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// The step or compensation is done, by this request or an earlier one.
    Done,
    /// The step is refused, so the saga is compensated. A compensation cannot be refused: it is retried.
    Refused(String),
    /// A temporary failure: a retry may succeed.
    Later(String),
}

/// The services that execute the steps of a saga.
pub trait Participants {
    /// Executes or compensates a step. `key` is the idempotency key, unique to the step and the same in every request
    /// for it: store a [`Part`] under it, atomically with the effect.
    fn ask(&self, key: &str, step: &str, next: Next) -> impl Future<Output = StepResult>;

    /// The number of failed attempts at one step or compensation after which the saga waits for an operator. The
    /// default is [`NO_ATTEMPT_LIMIT`].
    fn attempts(&self) -> u32 {
        NO_ATTEMPT_LIMIT
    }

    /// [`Participants::ask`] with the details that only this crate's caller needs.
    #[doc(hidden)]
    fn attempt(&self, attempt: Attempt<'_>) -> impl Future<Output = Reply> {
        let asked = self.ask(attempt.key, attempt.step, attempt.next);
        spans::attempt(asked)
    }
}

/// The result of an attempt to run a saga.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunResult {
    /// The saga has ended.
    Ended(End),
    /// The saga waits for an operator; [`retry`] continues it.
    Stuck(String),
    /// No saga has this name.
    Unknown,
    /// Another worker holds the saga's lock.
    Taken,
}

fn place(name: &str) -> String {
    format!("{PREFIX}{name}")
}

fn read(value: &[u8]) -> Result<StoredSaga, Error> {
    let mut kept: StoredSaga = serde_json::from_slice(value)
        .map_err(|error| Error::NoSaga(secrets::public_text(&error.to_string())))?;
    // Earlier releases stored passwords in the reason.
    kept.stuck = kept.stuck.as_deref().map(secrets::public_text);
    Ok(kept)
}

async fn try_lock(session: &Session, name: &str) -> Result<Option<Hold>, Error> {
    let request = LockRequest::exclusive(place(name)).within(Duration::ZERO);
    session.hold(request).await
}

/// Waits for the lock of a saga, until its holder has stopped running it or this session ends.
async fn lock(session: &Session, name: &str) -> Result<Hold, Error> {
    let warning =
        format!("waiting for the lock of saga {name}, which another worker may be running");
    warn_if_long(session.lock(place(name)), &warning).await
}

/// Stores a new saga, which any caller of [`carry_out`] may then run. Returns `false` if the name is taken.
///
/// # Errors
///
/// If no leader can be reached, or the name or the steps are too long.
pub async fn begin(store: &Client, name: &str, steps: Vec<String>) -> Result<bool, Error> {
    create(store, name, steps, encoded).await
}

/// Whether `value` is a stored saga that has not begun. A client that may only submit sagas can write no other value.
pub fn is_new(value: &[u8]) -> bool {
    serde_json::from_slice(value).is_ok_and(|saga: StoredSaga| {
        let steps = u32::try_from(saga.steps.len()).unwrap_or(u32::MAX);
        saga.progress == Saga::new(steps)
            && saga.stuck.is_none()
            && Mark::of(&saga, value).waiting.is_none()
    })
}

/// Whether `value` is a stored saga that is stuck, or whose compensation is overdue.
#[doc(hidden)]
pub fn needs_operator(value: &[u8]) -> bool {
    // Finished sagas end like this, and are too many to parse.
    !value.ends_with(br#""stuck":null}"#)
        && read(value).is_ok_and(|saga| {
            saga.progress.next().is_ok() && saga.stuck.is_some()
                || Mark::of(&saga, value).overdue.is_some()
        })
}

async fn create(
    store: &Client,
    name: &str,
    steps: Vec<String>,
    encode: fn(&StoredSaga) -> Vec<u8>,
) -> Result<bool, Error> {
    let most = quorate_claims::NAME_BYTES_MAX - PREFIX.len();
    if name.len() > most {
        return Err(
            ClientError::Invalid(format!("the name of a saga has at most {most} bytes")).into(),
        );
    }
    if place(name) == RESTORING {
        return Err(ClientError::Invalid(format!("the name {name} is reserved")).into());
    }
    let kept = StoredSaga {
        progress: Saga::new(u32::try_from(steps.len()).unwrap_or(u32::MAX)),
        steps,
        stuck: None,
    };
    if encoded(&kept).len() > BYTES_MAX {
        return Err(ClientError::Invalid(format!(
            "the steps of a saga have at most {BYTES_MAX} bytes"
        ))
        .into());
    }
    let absent = quorate_kv::Expected::Absent;
    let begun = store.compare_and_swap(place(name), absent, encode(&kept));
    Ok(begun.await?.revision.is_some())
}

/// All sagas that are kept, with their names. Other keys of the same prefix are left out.
///
/// # Errors
///
/// If no leader can be reached.
pub async fn list(store: &Client) -> Result<Vec<(String, StoredSaga)>, Error> {
    list_by(store, |name, saga, _| Some((name, saga))).await
}

/// [`list`], with the reasons why sagas wait to retry or are overdue.
#[doc(hidden)]
pub async fn list_with_marks(store: &Client) -> Result<Vec<(String, StoredSaga, Mark)>, Error> {
    let entry = |name, saga, value: &[u8]| {
        let mark = Mark::of(&saga, value);
        Some((name, saga, mark))
    };
    list_by(store, entry).await
}

/// Collects what `entry` makes of each saga, its name and its stored value.
fn list_by<T: Send + 'static>(
    store: &Client,
    entry: fn(String, StoredSaga, &[u8]) -> Option<T>,
) -> Boxed<'_, Result<Vec<T>, Error>> {
    Box::pin(async move {
        let mut all = Vec::new();
        let mut scan = store.scan(PREFIX, AFTER, 0).await?;
        while let Some(page) = scan.next().await? {
            for item in page.items.iter().filter(|item| !is_restore_mark(item)) {
                let name = String::from_utf8_lossy(&item.key[PREFIX.len()..]).into_owned();
                match read(&item.value) {
                    Ok(kept) => all.extend(entry(name, kept, &item.value)),
                    Err(error) => tracing::warn!("the key {PREFIX}{name} is left out: {error}"),
                }
            }
        }
        Ok(all)
    })
}

/// Stores a new saga and runs it. Returns `None` if the name is taken.
///
/// # Errors
///
/// If the session is lost: another worker may continue the saga.
pub async fn run(
    session: &Session,
    name: &str,
    steps: Vec<String>,
    participants: &impl Participants,
) -> Result<Option<RunResult>, Error> {
    // Before it can be seen, or another client could begin with it.
    let hold = lock(session, name).await?;
    let as_started = |saga: &StoredSaga| Mark::default().encode(saga);
    if !create(&hold.store(), name, steps, as_started).await? {
        return Ok(None);
    }
    let stands = execute(&hold, name, participants, Start::Created, Slot::default()).await?;
    hold.release().await?;
    Ok(Some(stands))
}

/// Continues a saga that waits for an operator or to retry, or compensates its steps if `undo` is set. If a worker is
/// running the saga, this waits until that worker releases it.
///
/// # Errors
///
/// If the session is lost: another worker may continue the saga.
pub async fn retry(
    session: &Session,
    name: &str,
    undo: bool,
    participants: &impl Participants,
) -> Result<RunResult, Error> {
    let hold = match try_lock(session, name).await? {
        Some(hold) => hold,
        None => {
            // The holder may keep the lock for as long as it retries a step.
            resubmit(session, name, undo).await?;
            lock(session, name).await?
        }
    };
    unblock(&hold.store(), name, undo).await?;
    let stands = execute(&hold, name, participants, Start::Requested, Slot::default()).await?;
    hold.release().await?;
    Ok(stands)
}

/// [`retry`] that calls no participant and leaves the saga to the workers. It does not wait for a worker that is
/// running the saga: that one notices the change within five seconds, or when its current request ends.
///
/// # Errors
///
/// If no leader can be reached.
pub async fn resubmit(session: &Session, name: &str, undo: bool) -> Result<(), Error> {
    unblock(session.plain_store(), name, undo).await
}

/// The saga of this name.
///
/// # Errors
///
/// If no leader can be reached, or its key holds something else.
pub async fn get(store: &Client, name: &str) -> Result<Option<StoredSaga>, Error> {
    let item = store.get(place(name)).await?;
    item.map(|item| read(&item.value)).transpose()
}

/// Ends the wait for an operator or for a retry, and turns to the compensations if `undo` is set.
///
/// This is safe without the lock. A runner requests a step only after it has stored the progress to that step by a
/// compare-and-swap, so the compensations begin at the last step that can have been requested. Each repetition here
/// follows such a write.
async fn unblock(store: &Client, name: &str, undo: bool) -> Result<(), Error> {
    while let Some(item) = store.get(place(name)).await? {
        let mut kept = read(&item.value)?;
        let was_stuck = kept.stuck.take().is_some();
        let mut mark = Mark::of(&kept, &item.value);
        match (kept.progress.next(), &mut mark.waiting) {
            (Ok(Next::Do(step)), _) if undo => {
                kept.progress.refused(step);
                mark = Mark::default();
            }
            _ if was_stuck => mark = Mark::default(),
            (_, Some(wait)) if !wait.pause().is_zero() => wait.end(Duration::ZERO),
            _ => break,
        }
        let unchanged = quorate_kv::Expected::Revision(item.revision);
        // Without the mark, a saga that was stuck at its first step would look as if it had sent no request.
        let swapped = store.compare_and_swap(place(name), unchanged, mark.encode(&kept));
        if swapped.await?.revision.is_some() {
            break;
        }
    }
    Ok(())
}

/// Runs a saga from its stored progress to its end, unless another worker holds its lock. The first attempt is made at
/// once, and the lock is kept during all pauses, so run each saga in a task of its own.
///
/// # Errors
///
/// If the session is lost: another worker may have continued the saga.
pub async fn carry_out(
    session: &Session,
    name: &str,
    participants: &impl Participants,
) -> Result<RunResult, Error> {
    carry_out_in(
        Slot::default(),
        Start::Requested,
        session,
        name,
        participants,
    )
    .await
}

async fn carry_out_in(
    mut slot: Slot,
    start: Start,
    session: &Session,
    name: &str,
    participants: &impl Participants,
) -> Result<RunResult, Error> {
    slot.acquire().await;
    let Some(hold) = try_lock(session, name).await? else {
        return Ok(RunResult::Taken);
    };
    let stands = execute(&hold, name, participants, start, slot).await?;
    hold.release().await?;
    Ok(stands)
}

fn encoded(kept: &StoredSaga) -> Vec<u8> {
    // Texts and numbers always have a form in JSON.
    serde_json::to_vec(kept).unwrap_or_default()
}
