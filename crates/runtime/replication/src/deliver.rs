//! Sending batches to the replicas, and firing the timers of retries.

use crate::{Batch, Outbox, Position};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_machine::{Event, NodeId};
use quorate_outbox::Message;
use quorate_process::task;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt::Display;
use tokio::time::{Instant, sleep_until};

impl Outbox {
    /// Sends the items to the replicas until the future is dropped. Run it once at a time.
    ///
    /// `send` gets the index of a replica in [`Options::replicas`](crate::Options::replicas), and succeeds when that
    /// replica has applied the batch durably. It must limit its own time. After an error the batch is sent again, for
    /// as long as it takes.
    pub async fn deliver<F, E>(&self, send: impl Fn(usize, Batch) -> F) -> Infallible
    where
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let (mut calls, mut busy, send) = (FuturesUnordered::new(), BTreeSet::new(), &send);
        loop {
            let (batches, next_timer) = self.take_due();
            for (replica, after, last) in batches {
                // A retry is not needed while the previous call may still succeed.
                if busy.insert(replica) {
                    calls.push(async move {
                        let sent = match self.read(after, last).await {
                            Ok(batch) => send(replica, batch).await.map_err(|it| it.to_string()),
                            Err(problem) => Err(problem),
                        };
                        (replica, sent.map(|()| last))
                    });
                }
            }
            tokio::select! {
                Some((replica, result)) = calls.next() => {
                    busy.remove(&replica);
                    self.answered(replica, result);
                }
                () = self.shared.changed.notified() => {}
                () = sleep_until(next_timer.unwrap_or_else(Instant::now)), if next_timer.is_some() => {}
            }
        }
    }

    /// Fires the timers that are due. Returns the batches to send, and the time of the next timer.
    fn take_due(&self) -> (Vec<(usize, Position, Position)>, Option<Instant>) {
        let (mut state, now) = (self.shared.state.lock(), Instant::now());
        let due = state.pending.timers.extract_if(|_, due| *due <= now);
        for timer in due.map(|(timer, _)| timer).collect::<Vec<_>>() {
            self.step(&mut state, Event::Timeout(timer));
        }
        let mut batches = Vec::new();
        for (index, replica) in self.shared.config.replicas.iter().enumerate() {
            let batch = state.pending.batches.remove(replica);
            // A retry may have waited for the disk while the acknowledgement arrived, and its items may be deleted.
            let acknowledged = state.machine().state().acknowledged(*replica);
            let batch = batch.filter(|(after, _)| *after >= acknowledged);
            batches.extend(batch.map(|(after, last)| (index, after, last)));
        }
        let (released, next_timer) = (
            state.pending.released,
            state.pending.timers.values().min().copied(),
        );
        drop(state);
        self.journal.release(released);
        (batches, next_timer)
    }

    async fn read(&self, after: Position, last: Position) -> Result<Batch, String> {
        let positions = after + 1..=last;
        let cached: Vec<Option<Bytes>> = {
            let state = self.shared.state.lock();
            positions.clone().map(|at| state.cached(at)).collect()
        };
        let items = if cached.iter().all(Option::is_some) {
            cached.into_iter().flatten().collect()
        } else {
            let journal = self.journal.clone();
            let read = move |(at, item): (Position, Option<Bytes>)| {
                item.map_or_else(|| journal.read(at), Ok)
            };
            let reading = task::spawn_blocking(move || {
                positions.zip(cached).map(read).collect::<Result<_, _>>()
            });
            let items = reading.await.map_err(|error| error.to_string())?;
            items.map_err(|error| format!("the outbox cannot be read: {error}"))?
        };
        let source = self.journal.source;
        Ok(Batch {
            source,
            after,
            items,
        })
    }

    fn answered(&self, index: usize, result: Result<Position, String>) {
        let from: NodeId = self.shared.config.replicas[index];
        let (mut state, replica) = (self.shared.state.lock(), &self.names[index]);
        match result {
            Ok(last) => {
                if state.problems.remove(&from).is_some() {
                    tracing::info!(replica, "the outbox is being delivered again");
                }
                let message = Message::Acknowledge { last };
                self.step(&mut state, Event::Receive { from, message });
            }
            Err(problem) => {
                if !state.problems.contains_key(&from) {
                    tracing::warn!(
                        replica,
                        problem,
                        "cannot deliver the outbox; trying again until it works"
                    );
                }
                state.problems.insert(from, problem);
            }
        }
    }
}
