//! The part of the store that other threads use.

use super::Reader;
use crate::dispatcher::Dispatcher;
use parking_lot::Mutex;
use quorate::protocol::storage::Durations;
use quorate_etcd_core::log::{Accounts, Summary};
use quorate_etcd_core::{Change, Deadlines, Error, View, pb};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The small parts of the table, which requests need without a read.
#[derive(Clone, Default)]
pub(crate) struct State {
    pub(crate) summary: Summary,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) members: Arc<[pb::Member]>,
    pub(crate) alarms: Arc<[pb::AlarmMember]>,
}

/// The store's work since the start.
#[derive(Clone, Default)]
pub(crate) struct Work {
    pub(crate) puts: u64,
    pub(crate) deletions: u64,
    pub(crate) commits: Durations,
}

pub(crate) struct Shared {
    /// `None` while the store is closed. Reads use this reader, because watchers get events before the library has it.
    pub(crate) latest: Mutex<Option<(Reader, State)>>,
    /// The state of `latest`, which stays while the store is replaced.
    pub(crate) state: Mutex<State>,
    pub(crate) deadlines: Mutex<Deadlines>,
    pub(crate) dispatcher: Mutex<Dispatcher>,
    /// Notified when the dispatcher has work that the store's thread has left.
    pub(crate) has_work: Notify,
    pub(crate) work: Mutex<Work>,
    /// The damage that a read has found, until the store is replaced.
    damage: Mutex<Option<String>>,
    /// Whether the latest checksum has failed because of damage. The library decides about its repair.
    pub(crate) has_damaged_checksum: AtomicBool,
    started: Instant,
    /// The time for which this member has known no leader.
    pub(crate) outages: Mutex<Duration>,
}

impl Default for Shared {
    fn default() -> Self {
        Shared {
            latest: Mutex::default(),
            state: Mutex::default(),
            deadlines: Mutex::default(),
            dispatcher: Mutex::new(Dispatcher::new(usize::MAX)),
            has_work: Notify::new(),
            work: Mutex::default(),
            damage: Mutex::default(),
            has_damaged_checksum: AtomicBool::new(false),
            started: Instant::now(),
            outages: Mutex::default(),
        }
    }
}

impl Shared {
    /// The clock of the deadlines. It stands still during outages, because clients cannot renew their leases then.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed().saturating_sub(*self.outages.lock())
    }

    pub(crate) fn damage(&self) -> Option<String> {
        self.damage.lock().clone()
    }

    pub(crate) fn note_damage(&self, error: &Error) {
        if self.damage.lock().replace(error.to_string()).is_none() {
            tracing::error!(%error, "the store is damaged");
        }
    }

    pub(crate) fn forget_damage(&self) {
        *self.damage.lock() = None;
    }

    fn publish(&self, reader: Reader, state: State) {
        let earlier = self.latest.lock().replace((reader, state.clone()));
        *self.state.lock() = state;
        // Closing a reader may take time, so the locks are released first.
        drop(earlier);
    }

    /// The store was opened, or replaced by an image.
    pub(super) fn replace(&self, reader: Reader, state: State) {
        // The image that repairs a store can be older than it, and watchers must not go back.
        if state.summary.revision < self.state.lock().summary.revision {
            self.dispatcher.lock().end_streams();
        }
        self.forget_damage();
        self.publish(reader, state);
        self.has_work.notify_one();
    }

    /// The store has committed a batch with these `changes`. Watchers that are up to date get them on this thread.
    pub(super) fn advance(
        &self,
        reader: Reader,
        state: State,
        changes: &[Change],
        commit: Duration,
    ) {
        self.publish(reader.clone(), state.clone());
        let view = View::with_summary(&reader, state.summary);
        let dispatcher = self.dispatcher.try_lock();
        if !dispatcher.is_some_and(|mut it| it.publish(&view, &state.accounts, changes)) {
            self.has_work.notify_one();
        }
        let deletions = changes.iter().filter(|it| it.is_deletion()).count();
        let mut work = self.work.lock();
        work.puts += (changes.len() - deletions) as u64;
        work.deletions += deletions as u64;
        work.commits.record(commit);
    }
}
