//! The sagas that need a worker.

use super::slots::Slots;
use super::{AFTER, PREFIX, StoredSaga, list_by, read};
use crate::Error;
use quorate_kv::client::{Client, ClientError, Event, Watch};
use quorate_process::task;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The interval at which an unfinished saga is offered again: its worker may have crashed. It grows while the saga does not
/// change, since each attempt to take its lock is a write.
const OFFER_AGAIN_MIN: Duration = Duration::from_secs(1);
const OFFER_AGAIN_MAX: Duration = Duration::from_secs(10);

/// The sagas that have not ended and do not wait for an operator. A worker passes each to [`carry_out`](super::carry_out).
///
/// The store is read once and then watched, so finished sagas cost an idle worker nothing.
pub struct Pending {
    store: Client,
    changes: mpsc::Receiver<Result<Event, ClientError>>,
    unfinished: BTreeMap<String, Unfinished>,
    /// The names in `unfinished`, by their participant and the time of their next offer. No set is empty.
    offers: BTreeMap<String, BTreeSet<(Instant, String)>>,
    /// With these, only the sagas of participants that have room are offered.
    slots: Option<Arc<Slots>>,
}

struct Unfinished {
    kept: StoredSaga,
    participant: String,
    /// The time of its latest change.
    since: Instant,
    due: Instant,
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
        let unfinished = |name, kept, _: &[u8]| needs_worker(&kept).then_some((name, kept));
        for (name, kept) in list_by(store, unfinished).await? {
            pending.update(name, Some(kept));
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
            offers: BTreeMap::new(),
            slots: None,
        }
    }

    /// The number of sagas that will be offered, for tests.
    #[doc(hidden)]
    pub fn offer_count(&self) -> usize {
        self.offers.values().map(BTreeSet::len).sum()
    }

    /// The next saga with its name: a new one at once, and each unfinished one again after some seconds. Cancel safe.
    ///
    /// # Errors
    ///
    /// If no member can be reached.
    pub async fn next(&mut self) -> Result<(String, StoredSaga), Error> {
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
                    Some(Ok(event)) => {
                        let name = String::from_utf8_lossy(&event.key[PREFIX.len()..]).into_owned();
                        self.update(name, event.value.and_then(|value| read(&value).ok()));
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
        let all = self.offers.iter();
        let open = all.filter(|(participant, _)| slots.is_none_or(|it| it.has_room(participant)));
        open.filter_map(|(_, offers)| offers.first()).min().cloned()
    }

    fn offer(&mut self, name: String) -> Option<(String, StoredSaga)> {
        let mut saga = self.remove(&name)?;
        saga.due =
            Instant::now() + (saga.since.elapsed() / 4).clamp(OFFER_AGAIN_MIN, OFFER_AGAIN_MAX);
        let kept = saga.kept.clone();
        self.insert(name.clone(), saga);
        Some((name, kept))
    }

    #[doc(hidden)]
    pub fn update(&mut self, name: String, kept: Option<StoredSaga>) {
        let earlier = self.remove(&name);
        let Some(kept) = kept.filter(needs_worker) else {
            return;
        };
        let since = Instant::now();
        let participant = self.slots.as_ref().map(|it| (it.participant_of)(&kept));
        let saga = Unfinished {
            kept,
            participant: participant.unwrap_or_default(),
            since,
            due: earlier.map_or(since, |saga| saga.due),
        };
        self.insert(name, saga);
    }

    fn insert(&mut self, name: String, saga: Unfinished) {
        let offers = self.offers.entry(saga.participant.clone()).or_default();
        offers.insert((saga.due, name.clone()));
        self.unfinished.insert(name, saga);
    }

    fn remove(&mut self, name: &str) -> Option<Unfinished> {
        let (name, saga) = self.unfinished.remove_entry(name)?;
        let offers = self.offers.get_mut(&saga.participant)?;
        offers.remove(&(saga.due, name));
        if offers.is_empty() {
            self.offers.remove(&saga.participant);
        }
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
