//! The sagas that need a worker.

use super::mark::{Mark, Wait};
use super::offers::{Offers, QueueKey};
use super::slots::Slots;
use super::{AFTER, PREFIX, StoredSaga, list_by, read};
use crate::Error;
use quorate_kv::backup::RESTORING;
use quorate_kv::client::{Client, ClientError, Event, Watch};
use quorate_process::task;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The interval at which an unfinished saga is offered again: its worker may have crashed. It grows while the saga does not
/// change, since each attempt to take its lock is a write.
const OFFER_AGAIN_MIN: Duration = Duration::from_secs(1);
const OFFER_AGAIN_MAX: Duration = Duration::from_secs(10);

/// Each worker adds a random time below this to a stored pause, so that usually only one of them asks for the lock.
const JITTER_MS: u64 = 1000;

/// The sagas that have not ended and do not wait for an operator. A worker passes each to [`carry_out`](super::carry_out).
///
/// The store is read once and then watched, so finished sagas cost an idle worker nothing.
pub struct Pending {
    store: Client,
    changes: mpsc::Receiver<Result<Event, ClientError>>,
    unfinished: BTreeMap<String, Unfinished>,
    /// The names in `unfinished`.
    offers: Offers,
    /// With these, only the sagas of participants that have room are offered.
    slots: Option<Arc<Slots>>,
}

struct Unfinished {
    kept: StoredSaga,
    queue: QueueKey,
    seen: Seen,
    due: Instant,
}

/// The latest change of a saga that a worker knows.
#[derive(Clone, Copy)]
pub(super) struct Seen {
    pub(super) at: Instant,
    /// Identifies the stored wait, if there is one.
    pub(super) until_ms: Option<u64>,
}

impl Pending {
    /// Reads the sagas of the store.
    ///
    /// # Errors
    ///
    /// If no leader can be reached.
    pub async fn watch(store: &Client) -> Result<Self, Error> {
        Pending::watch_for(store, None).await
    }

    pub(super) async fn watch_for(
        store: &Client,
        slots: Option<Arc<Slots>>,
    ) -> Result<Self, Error> {
        // The watch begins before the read, so that no change falls between them.
        let changes = forward(store.watch(PREFIX, AFTER).await?);
        let mut pending = Pending::with_changes(store.clone(), changes);
        pending.slots = slots;
        let unfinished = |name, kept, value: &[u8]| {
            needs_worker(&kept).then(|| (name, Mark::of(&kept, value).waiting, kept))
        };
        for (name, wait, kept) in list_by(store, unfinished).await? {
            pending.update(name, kept, wait, Wait::remaining);
        }
        Ok(pending)
    }

    #[doc(hidden)]
    pub fn with_changes(
        store: Client,
        changes: mpsc::Receiver<Result<Event, ClientError>>,
    ) -> Self {
        Pending {
            store,
            changes,
            unfinished: BTreeMap::new(),
            offers: Offers::default(),
            slots: None,
        }
    }

    /// The number of sagas that will be offered, for tests.
    #[doc(hidden)]
    pub fn offer_count(&self) -> usize {
        self.offers.count()
    }

    /// The next saga with its name: a new one at once, and each unfinished one again after some seconds. A saga that
    /// waits to retry comes when its pause is over. Cancel safe.
    ///
    /// # Errors
    ///
    /// If no member can be reached.
    pub async fn next(&mut self) -> Result<(String, StoredSaga), Error> {
        self.next_seen().await.map(|(name, kept, _)| (name, kept))
    }

    pub(super) async fn next_seen(&mut self) -> Result<(String, StoredSaga, Seen), Error> {
        loop {
            let (first, slots) = (self.first_offer(), self.slots.clone());
            let due = first.as_ref().map(|(due, _)| *due);
            let freed = async {
                slots.as_ref()?.freed.notified().await;
                Some(())
            };
            // Changes come first, or a backlog would be offered again although it is finished.
            tokio::select! {
                biased;
                change = self.changes.recv() => match change {
                    // The waits that a restore has written began earlier. Closing the channel makes this read all sagas again.
                    Some(Ok(event)) if event.key == RESTORING && event.value.is_none() => self.changes.close(),
                    Some(Ok(event)) => {
                        let name = String::from_utf8_lossy(&event.key[PREFIX.len()..]).into_owned();
                        let value = event.value.unwrap_or_default();
                        match read(&value) {
                            // The pause has just begun, so the clocks of the workers need not agree.
                            Ok(kept) => {
                                let wait = Mark::of(&kept, &value).waiting;
                                self.update(name, kept, wait, Wait::pause);
                            }
                            Err(_) => self.skip(&name),
                        }
                    }
                    None | Some(Err(ClientError::Lagged(_))) => *self = Pending::watch_for(&self.store, self.slots.clone()).await?,
                    Some(Err(error)) => return Err(error.into()),
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    if let Some(offer) = first.and_then(|(_, name)| self.offer(name)) {
                        return Ok(offer);
                    }
                }
                Some(()) = freed => {}
            }
        }
    }

    /// Does not offer this saga again until it changes.
    pub fn skip(&mut self, name: &str) {
        self.remove(name);
    }

    fn first_offer(&self) -> Option<(Instant, String)> {
        let slots = self.slots.as_ref();
        let has_room = |participant: &str| slots.is_none_or(|it| it.has_room(participant));
        self.offers.first(has_room)
    }

    fn offer(&mut self, name: String) -> Option<(String, StoredSaga, Seen)> {
        let mut saga = self.remove(&name)?;
        let now = Instant::now();
        saga.due = now + (saga.seen.at.elapsed() / 4).clamp(OFFER_AGAIN_MIN, OFFER_AGAIN_MAX);
        let offer = (name.clone(), saga.kept.clone(), saga.seen);
        let queue = saga.queue.clone();
        self.insert(name, saga);
        self.offers.end_turn(&queue, now);
        Some(offer)
    }

    /// Notes the state of a saga. `rest` gives the time until its wait ends.
    #[doc(hidden)]
    pub fn update(
        &mut self,
        name: String,
        kept: StoredSaga,
        wait: Option<Wait>,
        rest: fn(&Wait) -> Duration,
    ) {
        let earlier = self.remove(&name);
        if !needs_worker(&kept) {
            return;
        }
        let (at, until_ms) = (Instant::now(), wait.as_ref().map(|wait| wait.until_ms));
        let jitter = || Duration::from_millis(RandomState::new().hash_one(&name) % JITTER_MS);
        let due = match (wait, earlier) {
            (Some(wait), _) => at + rest(&wait) + jitter(),
            (None, Some(earlier)) if earlier.seen.until_ms.is_none() => earlier.due,
            (None, _) => at,
        };
        let participant = self.slots.as_ref().map(|it| (it.participant_of)(&kept));
        let saga = Unfinished {
            kept,
            queue: (participant.unwrap_or_default(), until_ms.is_some()),
            seen: Seen { at, until_ms },
            due,
        };
        self.insert(name, saga);
    }

    fn insert(&mut self, name: String, saga: Unfinished) {
        self.offers.insert(&saga.queue, saga.due, name.clone());
        self.unfinished.insert(name, saga);
    }

    fn remove(&mut self, name: &str) -> Option<Unfinished> {
        let (name, saga) = self.unfinished.remove_entry(name)?;
        self.offers.remove(&saga.queue, saga.due, name);
        Some(saga)
    }
}

fn needs_worker(kept: &StoredSaga) -> bool {
    kept.progress.next().is_ok() && kept.stuck.is_none()
}

/// Reads the watch in a task, up to its first error. A watch that is cancelled every second would never get past a silent member.
fn forward(mut watch: Watch) -> mpsc::Receiver<Result<Event, ClientError>> {
    let (sender, receiver) = mpsc::channel(64);
    task::spawn_for_request(async move {
        loop {
            let event = tokio::select! {
                event = watch.next() => event,
                () = sender.closed() => return,
            };
            let failed = event.is_err();
            if sender.send(event).await.is_err() || failed {
                return;
            }
        }
    });
    receiver
}
