//! The order in which a worker is offered unfinished sagas.

use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// A participant, and whether the sagas wait to retry. Queues take turns, so slow retries cannot keep new sagas from starting.
pub(super) type QueueKey = (String, bool);

/// The names of sagas, each in one queue.
#[derive(Default)]
pub struct Offers {
    /// No queue is empty.
    queues: BTreeMap<QueueKey, Queue>,
    /// The next turn of each queue.
    turns: BTreeSet<Turn>,
}

#[derive(Default)]
struct Queue {
    /// Names by the time of their next offer.
    offers: BTreeSet<(Instant, String)>,
    last_turn: Option<Instant>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    due: Instant,
    name: String,
    participant: String,
}

impl Queue {
    fn next_turn(&self, (participant, _): &QueueKey) -> Option<Turn> {
        let (due, name) = self.offers.first()?;
        Some(Turn {
            due: self.last_turn.unwrap_or(*due).max(*due),
            name: name.clone(),
            participant: participant.clone(),
        })
    }
}

impl Offers {
    /// The time and the name of the earliest offer whose participant has room. Only participants of the sagas that the
    /// worker holds can lack room while it takes further sagas, so this skips a bounded number of queues.
    pub fn first(&self, mut has_room: impl FnMut(&str) -> bool) -> Option<(Instant, String)> {
        let turn = self.turns.iter().find(|it| has_room(&it.participant))?;
        Some((turn.due, turn.name.clone()))
    }

    /// Adds a saga that is in no queue.
    pub fn insert(&mut self, key: &QueueKey, due: Instant, name: String) {
        self.change(key, |queue| _ = queue.offers.insert((due, name)));
    }

    /// Removes a saga that was inserted with the same arguments.
    pub fn remove(&mut self, key: &QueueKey, due: Instant, name: String) {
        self.change(key, |queue| _ = queue.offers.remove(&(due, name)));
    }

    /// Moves a queue behind all others that were due before `now`.
    pub fn end_turn(&mut self, key: &QueueKey, now: Instant) {
        self.change(key, |queue| queue.last_turn = Some(now));
    }

    pub(super) fn count(&self) -> usize {
        self.queues.values().map(|queue| queue.offers.len()).sum()
    }

    fn change(&mut self, key: &QueueKey, change: impl FnOnce(&mut Queue)) {
        let queue = self.queues.entry(key.clone()).or_default();
        if let Some(turn) = queue.next_turn(key) {
            self.turns.remove(&turn);
        }
        change(queue);
        match queue.next_turn(key) {
            Some(turn) => _ = self.turns.insert(turn),
            None => _ = self.queues.remove(key),
        }
    }
}
