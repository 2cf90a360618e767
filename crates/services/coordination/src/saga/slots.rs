//! Divides a worker's capacity among the participants, so that one that hangs or fails cannot take all of it.
//!
//! A saga counts for the participant of its next request. Two things are limited: the requests in progress, and the sagas
//! that the worker holds, which include those that wait for their turn or in a short pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::StoredSaga;

/// The limit on a worker's sagas. Each is a claim, and a lease has at most 1024.
pub const SAGAS_MAX: usize = 1000;

/// The capacity of one worker.
pub struct Slots {
    requests: Arc<Semaphore>,
    /// The limit on the requests to one participant.
    share_of_requests: usize,
    has_one_participant: bool,
    pub(super) participant_of: fn(&StoredSaga) -> String,
    held: Mutex<Held>,
    /// Notified when a participant may have room again.
    pub(super) freed: Notify,
    /// The latest time at which a saga waited for a restore. It keeps its slot meanwhile, so the others are delayed too.
    last_restore: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Held {
    sagas: usize,
    /// The participants that have at least one of these sagas.
    shares: BTreeMap<String, Share>,
}

struct Share {
    sagas: usize,
    requests: Arc<Semaphore>,
    has_warned: bool,
}

impl Slots {
    /// One participant gets three quarters of the `concurrency`, unless the worker can call no other.
    pub fn new(
        concurrency: usize,
        has_one_participant: bool,
        participant_of: fn(&StoredSaga) -> String,
    ) -> Arc<Self> {
        Arc::new(Slots {
            requests: Arc::new(Semaphore::new(concurrency)),
            share_of_requests: match has_one_participant {
                true => concurrency,
                false => (concurrency * 3 / 4).max(1),
            },
            has_one_participant,
            participant_of,
            held: Mutex::default(),
            freed: Notify::new(),
            last_restore: Mutex::default(),
        })
    }

    /// Whether the worker should take another saga of `participant`. The limit on all requests does not count here: its
    /// queue is fair, and may never be empty while participants hang.
    pub(super) fn has_room(&self, participant: &str) -> bool {
        let mut held = self.held.lock();
        let share = held.shares.get(participant);
        share.is_none_or(|share| share.requests.available_permits() > 0)
            && self.may_hold(&mut held, participant)
    }

    /// A participant may grow while it has fewer sagas than the worker has room for. So the first one gets half of the
    /// room, the second one a quarter, and so on.
    fn may_hold(&self, held: &mut Held, participant: &str) -> bool {
        let room = SAGAS_MAX - held.sagas;
        match held.shares.get_mut(participant) {
            Some(share) if !self.has_one_participant && share.sagas >= room => {
                if !std::mem::replace(&mut share.has_warned, true) {
                    tracing::warn!(
                        "this worker has its limit of {} sagas that wait for {participant}: others wait until one continues",
                        share.sagas
                    );
                }
                false
            }
            _ => room > 0,
        }
    }

    /// Counts `saga` as held. Returns `None` if its participant has too many.
    pub fn admit(self: &Arc<Self>, saga: &StoredSaga) -> Option<Slot> {
        let participant = (self.participant_of)(saga);
        let mut held = self.held.lock();
        if !self.may_hold(&mut held, &participant) {
            return None;
        }
        held.sagas += 1;
        let share = held.shares.entry(participant.clone());
        let share = share.or_insert_with(|| Share {
            sagas: 0,
            requests: Arc::new(Semaphore::new(self.share_of_requests)),
            has_warned: false,
        });
        share.sagas += 1;
        let mut slot = Slot(Some(Admitted {
            slots: Arc::clone(self),
            participant,
            queues: [Arc::clone(&share.requests), Arc::clone(&self.requests)],
            permits: Vec::new(),
        }));
        slot.try_acquire();
        Some(slot)
    }
}

/// A saga's part of a worker's capacity. The default is not limited.
#[derive(Default)]
pub struct Slot(Option<Admitted>);

struct Admitted {
    slots: Arc<Slots>,
    participant: String,
    /// A request needs a permit of its participant, and then one of the worker.
    queues: [Arc<Semaphore>; 2],
    permits: Vec<OwnedSemaphorePermit>,
}

impl Slot {
    /// Counts the saga for the participant of its next request. Returns `false` if that one has too many, so that the
    /// worker must release the saga.
    pub fn follow(&mut self, saga: &StoredSaga) -> bool {
        let has_moved = |it: &mut Admitted| (it.slots.participant_of)(saga) != it.participant;
        let Some(slots) = self.0.take_if(has_moved).map(|it| Arc::clone(&it.slots)) else {
            return true;
        };
        slots.admit(saga).map(|slot| *self = slot).is_some()
    }

    pub(super) fn is_of_worker(&self) -> bool {
        self.0.is_some()
    }

    /// Notes that this saga has waited for a restore until now.
    pub(super) fn note_restore(&self) {
        if let Some(it) = &self.0 {
            *it.slots.last_restore.lock() = Some(Instant::now());
        }
    }

    /// The time since `start`, or since the worker last waited for a restore if that is later.
    pub(super) fn time_since(&self, start: Instant) -> Duration {
        let restore = self.0.as_ref().and_then(|it| *it.slots.last_restore.lock());
        restore.map_or(start, |it| it.max(start)).elapsed()
    }

    /// Whether the worker can take no further saga of this one's participant.
    pub(super) fn is_crowded(&self) -> bool {
        let is_full = |it: &Admitted| {
            !it.slots
                .may_hold(&mut it.slots.held.lock(), &it.participant)
        };
        self.0.as_ref().is_some_and(is_full)
    }

    /// Returns whether the saga may send a request without waiting.
    pub fn try_acquire(&mut self) -> bool {
        let Some(it) = &mut self.0 else { return true };
        while let Some(queue) = it.queues.get(it.permits.len()) {
            let Ok(permit) = Arc::clone(queue).try_acquire_owned() else {
                return false;
            };
            it.permits.push(permit);
        }
        true
    }

    /// Waits until the saga may send a request. At most [`SAGAS_MAX`] sagas are ahead of it, each for one turn.
    pub(super) async fn acquire(&mut self) {
        let Some(it) = &mut self.0 else { return };
        for queue in &it.queues[it.permits.len()..] {
            // The semaphores are never closed.
            it.permits.extend(Arc::clone(queue).acquire_owned().await);
        }
    }

    /// Lets other sagas send requests. This one still counts as held.
    pub fn release(&mut self) {
        if let Some(it) = &mut self.0 {
            it.permits.clear();
            it.slots.freed.notify_one();
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.permits.clear();
        let mut held = self.slots.held.lock();
        held.sagas -= 1;
        if let Some(share) = held.shares.get_mut(&self.participant) {
            share.sagas -= 1;
            if share.sagas == 0 {
                held.shares.remove(&self.participant);
            }
        }
        self.slots.freed.notify_one();
    }
}
