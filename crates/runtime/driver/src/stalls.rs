//! Stalls: while one turn takes long, another thread notifies the peers, and their timers wait for this node.
//!
//! The driver can postpone the application's calls, but cannot interrupt one: a slow command or query, or the loading of
//! a snapshot. No heartbeat or answer leaves meanwhile. The notices are carried by the network's own tasks, so they need
//! a runtime with a second worker thread.
//!
//! The notices act like those of a slow link, and end after 20 seconds; the peers then elect another leader. The node's own timers
//! that wait for peers are postponed by the length of the turn.
//!
//! A notice counts only for the group of the long turn. The node's replica of another group may have stopped, restarted or
//! stepped down, and its followers must notice that.

use crate::condition::Condition;
use crate::edge::Network;
use quorate_machine::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// The interval of the checks, and of the notices about a turn that two checks in a row have seen.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// A turn that has lasted for so many checks may never end, so the peers are no longer asked to wait.
const HUNG_CHECKS: u32 = 200;

/// The drivers of this process. The thread that checks them runs while the list is not empty.
static DRIVERS: Mutex<Vec<Checked>> = Mutex::new(Vec::new());

struct Checked {
    activity: Weak<Activity>,
    /// The value of [`Activity::phase`] at the last check, and the number of further checks that have found it.
    phase: u64,
    repeats: u32,
}

struct Activity {
    /// Counts the beginnings and ends of turns, so it is odd during one.
    phase: AtomicU64,
    peers: Mutex<Peers>,
    condition: Arc<Condition>,
}

struct Peers {
    all: BTreeSet<NodeId>,
    notify: Box<dyn Fn(NodeId) + Send>,
}

/// One driver's registration with the checking thread.
pub(crate) struct Stalls {
    activity: Arc<Activity>,
    /// A copy of [`Peers::all`] that needs no lock.
    peers: BTreeSet<NodeId>,
}

impl Stalls {
    pub(crate) fn watch(network: impl Network, group: GroupId, condition: Arc<Condition>) -> Self {
        let activity = Arc::new(Activity {
            phase: AtomicU64::new(0),
            peers: Mutex::new(Peers {
                all: BTreeSet::new(),
                notify: Box::new(move |peer| network.notify_busy(peer, group)),
            }),
            condition,
        });
        let mut drivers = lock(&DRIVERS);
        let thread = std::thread::Builder::new().name("quorate-stalls".into());
        match drivers.is_empty().then(|| thread.spawn(check_drivers)) {
            Some(Err(error)) => {
                tracing::warn!(%error, "cannot start the thread that reports stalls")
            }
            _ => drivers.push(Checked {
                activity: Arc::downgrade(&activity),
                phase: 0,
                repeats: 0,
            }),
        }
        let peers = BTreeSet::new();
        Stalls { activity, peers }
    }

    /// Marks the beginning or the end of a turn.
    pub(crate) fn toggle(&self) {
        self.activity.phase.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes a peer that gets messages of this driver, and may therefore wait for more.
    pub(crate) fn add_peer(&mut self, peer: NodeId) {
        if self.peers.insert(peer) {
            lock(&self.activity.peers).all.insert(peer);
        }
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().copied()
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.condition.set_long_turn(None);
    }
}

fn check_drivers() {
    loop {
        std::thread::sleep(CHECK_EVERY);
        let mut drivers = lock(&DRIVERS);
        drivers.retain_mut(Checked::check);
        if drivers.is_empty() {
            return;
        }
    }
}

impl Checked {
    /// Notifies the peers if the driver is still in the turn of the last check. Returns false once it has stopped.
    fn check(&mut self) -> bool {
        let Some(activity) = self.activity.upgrade() else {
            return false;
        };
        let phase = activity.phase.load(Ordering::Relaxed);
        if std::mem::replace(&mut self.phase, phase) != phase {
            self.repeats = 0;
        } else if phase % 2 == 1 {
            self.repeats = self.repeats.saturating_add(1);
        }
        let duration = (self.repeats > 0).then(|| CHECK_EVERY * self.repeats);
        activity.condition.set_long_turn(duration);
        if (1..=HUNG_CHECKS).contains(&self.repeats) {
            let peers = lock(&activity.peers);
            peers.all.iter().copied().for_each(&peers.notify);
        }
        true
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
