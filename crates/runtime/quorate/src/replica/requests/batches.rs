//! Subscribers that take the changes of a whole turn at once.

use crate::StateMachine;
use crate::replica::Lagged;
use crate::replica::outputs::{CHANGES_BEHIND, Change};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

type Batch<S> = Vec<Result<Change<S>, Lagged>>;

/// The changes of a replica, in the order of the log.
#[doc(hidden)]
pub struct ChangeBatches<S: StateMachine>(Arc<Queue<S>>);

struct Queue<S: StateMachine> {
    /// The changes that wait, and whether the replica has stopped.
    waiting: Mutex<(Batch<S>, bool)>,
    filled: Notify,
}

impl<S: StateMachine> ChangeBatches<S> {
    /// Waits for changes, and replaces the contents of `batch` by them. False after the last ones of a replica that has
    /// stopped. Nothing is lost if the future is dropped.
    pub async fn next(&mut self, batch: &mut Vec<Result<Change<S>, Lagged>>) -> bool {
        batch.clear();
        loop {
            let has_ended = {
                let (changes, has_ended) = &mut *self.0.waiting.lock();
                std::mem::swap(changes, batch);
                *has_ended
            };
            if has_ended || !batch.is_empty() {
                return !batch.is_empty();
            }
            self.0.filled.notified().await;
        }
    }
}

impl<S: StateMachine> Queue<S> {
    fn push(&self, change: Result<Change<S>, Lagged>) {
        let (changes, _) = &mut *self.waiting.lock();
        if changes.is_empty() {
            self.filled.notify_one();
        }
        if changes.len() >= CHANGES_BEHIND {
            let count = |change: Result<_, Lagged>| change.map_or_else(|it| it.missed, |_| 1);
            let missed = changes.drain(..).map(count).sum();
            changes.push(Err(Lagged { missed }));
        }
        changes.push(change);
    }
}

/// The subscribers of a replica; `None` once it has stopped.
pub(crate) struct BatchSubscribers<S: StateMachine>(Mutex<Option<Vec<Weak<Queue<S>>>>>);

impl<S: StateMachine> BatchSubscribers<S> {
    pub(in crate::replica) fn new() -> Self {
        BatchSubscribers(Mutex::new(Some(Vec::new())))
    }

    pub(in crate::replica) fn subscribe(&self) -> ChangeBatches<S> {
        let mut all = self.0.lock();
        let queue = Arc::new(Queue {
            waiting: Mutex::new((Vec::new(), all.is_none())),
            filled: Notify::new(),
        });
        if let Some(all) = &mut *all {
            all.retain(|queue| queue.strong_count() > 0);
            all.push(Arc::downgrade(&queue));
        }
        ChangeBatches(queue)
    }

    /// Calls `change` only if there is a subscriber.
    pub(in crate::replica) fn publish(&self, change: impl FnOnce() -> Result<Change<S>, Lagged>) {
        let all = self.0.lock();
        let mut queues = all.iter().flatten().filter_map(Weak::upgrade);
        if let Some(first) = queues.next() {
            let change = change();
            queues.for_each(|queue| queue.push(change.clone()));
            first.push(change);
        }
    }

    pub(in crate::replica) fn end(&self) {
        let all = self.0.lock().take();
        for queue in all.iter().flatten().filter_map(Weak::upgrade) {
            queue.waiting.lock().1 = true;
            queue.filled.notify_one();
        }
    }
}
