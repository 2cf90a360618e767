//! The latest changes on a member, retained for watchers that reconnect.
//!
//! One task follows the replica and keeps its changes in a [`History`], up to a limit. Each watcher reads from there with a
//! [`Cursor`], at its own pace. A change wakes only the watchers of its key.

mod cursor;
mod history;

use crate::extension::{Extension, ResponseView};
use crate::revisions::Revisions;
use crate::service::events;
use crate::state::{Command, Map, Response};
use crate::waiters::Waiters;
use bytes::Bytes;
pub(crate) use cursor::{Cursor, Watched};
use history::{Compacted, History};
use parking_lot::Mutex;
use quorate::replica::{Change, ChangeBatches};
use quorate::{Index, Replica};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

/// At most so many changes are kept ...
pub(crate) const CHANGES_MAX: usize = 16 << 10;
/// ... and so many bytes of their keys and values, which the store may hold no longer.
pub(crate) const BYTES_MAX: usize = 16 << 20;

/// The interval at which the task checks whether the member still follows a leader.
const LOOK: Duration = Duration::from_millis(50);

/// Why a watcher gets no more changes from this member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Ended {
    #[error(transparent)]
    Compacted(#[from] Compacted),
    #[error(
        "this member has known no leader for {0:?}: it is cut off from the majority, or there is none"
    )]
    NoLeader(Duration),
    /// See [`Replica::stall`].
    #[error("{0}")]
    Stalled(String),
    #[error("this member has stopped")]
    Stopped,
}

/// The latest changes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Recent {
    history: Arc<Mutex<History>>,
    /// Whether the member can serve watches. Its sender ends with the replica.
    health: watch::Receiver<Result<(), Ended>>,
    waiters: Waiters,
    revisions: Revisions,
    /// The last entry that was applied before changes were kept.
    start: Index,
}

impl Recent {
    /// Keeps the changes of `replica` from now on. Must be called within a tokio runtime.
    pub(crate) fn follow(replica: Replica<Map>, revisions: Revisions) -> Self {
        let (sender, health) = watch::channel(Ok(()));
        let changes = replica.subscribe_in_batches();
        // Read after the subscription: what it misses was applied before.
        let start = replica.status().applied;
        let history = Arc::new(Mutex::new(History::default()));
        let waiters = Waiters::default();
        replica.node().tasks().clone().spawn(
            "recent changes",
            keep(
                replica,
                changes,
                history.clone(),
                sender,
                waiters.clone(),
                (revisions.clone(), start),
            ),
        );
        Recent {
            history,
            health,
            waiters,
            revisions,
            start,
        }
    }

    /// Those who wait for claims and barriers.
    pub(crate) fn waiters(&self) -> &Waiters {
        &self.waiters
    }

    /// Adds a watcher, if the changes that it asks for are still kept.
    pub(crate) async fn watch(&self, watched: Watched) -> Result<Cursor, Ended> {
        let start = self.revisions.at(self.start).await;
        Compacted::check(watched.after, start.map_err(|_| Ended::Stopped)?)?;
        let (history, health) = (self.history.clone(), self.health.clone());
        Ok(Cursor::open(history, health, watched)?)
    }
}

/// Follows the replica until it stops.
async fn keep(
    replica: Replica<Map>,
    mut changes: ChangeBatches<Map>,
    history: Arc<Mutex<History>>,
    health: watch::Sender<Result<(), Ended>>,
    waiters: Waiters,
    (revisions, mut previous): (Revisions, Index),
) {
    let max_wait = replica.election_timeout();
    let mut look = interval(LOOK);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leader_known = Instant::now();
    let (mut has_gap, mut batch) = (false, Vec::new());
    loop {
        tokio::select! {
            is_running = changes.next(&mut batch) => {
                if !is_running {
                    return;
                }
                for change in batch.drain(..) {
                    let Ok(change) = change else {
                        // Only the next change shows where the gap ends, but watchers must not wait for that.
                        has_gap = true;
                        waiters.tell_all();
                        let Ok(applied) = revisions.at(replica.status().applied).await else {
                            return;
                        };
                        history.lock().add_gap(applied);
                        continue;
                    };
                    if let Response::Claimed(applied) = &change.response {
                        waiters.tell(&applied.notices);
                    }
                    if !has_gap && !is_extension(&change.command) {
                        revisions.unchanged(previous, change.index);
                    }
                    previous = change.index;
                    let Ok(revision) = revisions.at(change.index).await else {
                        return;
                    };
                    let mut history = history.lock();
                    if std::mem::take(&mut has_gap) {
                        history.add_gap(revision - 1);
                    }
                    record(&mut history, &change, revision);
                }
            }
            _ = look.tick() => {
                if replica.status().leader.is_some() {
                    leader_known = Instant::now();
                }
                let now = match replica.stall() {
                    Some(stall) => Err(Ended::Stalled(stall.message)),
                    None if leader_known.elapsed() > max_wait => Err(Ended::NoLeader(max_wait)),
                    None => Ok(()),
                };
                if *health.borrow() != now {
                    if matches!(now, Err(Ended::Stalled(_))) {
                        waiters.tell_all();
                    }
                    health.send_modify(|known| *known = now);
                }
            }
        }
    }
}

fn is_extension(command: &Command) -> bool {
    matches!(command, Command::On(_, inner) if matches!(**inner, Command::Claim(_)))
}

/// Adds all changes of a command, whose entry has `revision`.
fn record(history: &mut History, change: &Change<Map>, revision: u64) {
    match change.response.view() {
        ResponseView::Deleted(_, deleted) if deleted.count > deleted.keys.len() as u64 => {
            history.add_large_deletion(&deleted_prefix(&change.command), revision);
        }
        _ => events(change, revision, |event| history.add(event)),
    }
}

/// A prefix of all keys that `command` can delete.
fn deleted_prefix(command: &Command) -> Bytes {
    if let Command::On(_, inner) = command
        && let Some(Extension::DeletePrefix(prefix)) = inner.extension()
    {
        return prefix;
    }
    Bytes::new()
}

#[cfg(test)]
mod tests;
