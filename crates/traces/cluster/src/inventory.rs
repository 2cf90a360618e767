//! What this node knows about the completeness of its store, and the file `inventory.json` that keeps it.
//!
//! The store itself knows up to which time it has deleted traces. The file corrects that horizon in two cases: the node
//! has copied the deleted traces again, or it has copied its traces from a node that had deleted some.

use crate::Slots;
use crate::details::Details;
use parking_lot::Mutex;
use quorate_trace_store::{Reach, TraceStore};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const FILE: &str = "inventory.json";

/// Seconds since 1970 before which traces may be missing; `None` if none are.
pub(crate) type Horizon = Option<u64>;

/// The contents of the file. Without the file, the store's own horizon applies and the next verification finds any damage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// The store's own horizon when `horizon` was set.
    store: Horizon,
    horizon: Horizon,
    is_damaged: bool,
}

#[derive(Default)]
struct State {
    saved: Saved,
    reach: Reach,
    missing: Slots,
    /// Disjoint sets of slots, each with the time of its latest comparison.
    compared: Vec<(Slots, Instant)>,
    repaired: u64,
}

pub(crate) struct Inventory {
    pub(crate) store: Arc<dyn TraceStore>,
    /// Locked while the file is written.
    path: Mutex<PathBuf>,
    state: Mutex<State>,
}

impl State {
    fn horizon(&self) -> Horizon {
        match self.reach.horizon.map(seconds) {
            store if store == self.saved.store => self.saved.horizon,
            store => store.max(self.saved.horizon),
        }
    }
}

fn seconds(time: SystemTime) -> u64 {
    let since_1970 = time.duration_since(UNIX_EPOCH);
    since_1970.unwrap_or_default().as_secs()
}

/// Converts between seconds since 1970 and an age in seconds.
pub(crate) fn before_now(secs: u64) -> u64 {
    seconds(SystemTime::now()).saturating_sub(secs)
}

impl Inventory {
    pub(crate) fn open(dir: &Path, store: Arc<dyn TraceStore>) -> Inventory {
        let path = dir.join(FILE);
        let saved = std::fs::read(&path).ok();
        let saved = saved.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let inventory = Inventory {
            store,
            path: Mutex::new(path),
            state: Mutex::new(State {
                saved: saved.unwrap_or_default(),
                ..State::default()
            }),
        };
        inventory.refresh();
        inventory
    }

    /// Asks the store how far back it reaches; blocks. A store that is being reopened keeps its last answer.
    pub(crate) fn refresh(&self) {
        if let Ok(reach) = self.store.reach() {
            self.state.lock().reach = reach;
        }
    }

    /// The fields of the details that describe the store.
    pub(crate) fn details(&self, max_age: Duration) -> Details {
        let state = self.state.lock();
        let compared = state.compared.iter();
        let mut details = Details {
            stored_bytes: state.reach.stored_bytes,
            compared: Vec::from_iter(compared.map(|(slots, at)| (*slots, at.elapsed().as_secs()))),
            repaired: state.repaired,
            ..Details::default()
        };
        let stock = &mut details.stock;
        stock.horizon_secs = state.horizon().map(before_now);
        stock.oldest_secs = state.reach.oldest.map(seconds).map_or(0, before_now);
        stock.max_age_secs = max_age.as_secs();
        stock.is_damaged = state.saved.is_damaged;
        stock.missing = state.missing;
        details
    }

    /// The horizon, and the store's own one.
    pub(crate) fn horizons(&self) -> (Horizon, Horizon) {
        let state = self.state.lock();
        (state.horizon(), state.reach.horizon.map(seconds))
    }

    /// Records that the store has all traces since `horizon` again; blocks. This has no effect if the horizons have changed
    /// from `before`, because the copies may have been deleted too.
    pub(crate) fn restore(&self, before: (Horizon, Horizon), horizon: Horizon) -> io::Result<()> {
        self.refresh();
        self.save(|saved| {
            if self.horizons() == before {
                (saved.store, saved.horizon) = (before.1, horizon.min(before.0));
            }
        })
    }

    /// Records that traces were copied from a store with this horizon; blocks.
    pub(crate) fn inherit(&self, horizon: Horizon) -> io::Result<()> {
        self.save(|saved| saved.horizon = saved.horizon.max(horizon))
    }

    /// Records the result of a verification; blocks.
    pub(crate) fn set_damaged(&self, is_damaged: bool) -> io::Result<()> {
        self.save(|saved| saved.is_damaged = is_damaged)
    }

    /// The change takes effect even if it cannot be written.
    fn save(&self, change: impl FnOnce(&mut Saved)) -> io::Result<()> {
        let path = self.path.lock();
        let mut saved = self.state.lock().saved;
        change(&mut saved);
        if std::mem::replace(&mut self.state.lock().saved, saved) == saved {
            return Ok(());
        }
        quorate_process::disk::replace(&path, &serde_json::to_vec(&saved)?)
    }

    /// Records that a comparison has found traces of `slots` missing, and has copied `repaired` of them.
    pub(crate) fn note_missing(&self, slots: Slots, repaired: usize) {
        let mut state = self.state.lock();
        state.missing = state.missing | slots;
        state.repaired += repaired as u64;
    }

    /// Records a finished comparison of `slots`, of which `missing` still lack traces.
    pub(crate) fn note_compared(&self, slots: Slots, missing: Slots) {
        let mut state = self.state.lock();
        state.missing = (state.missing - slots) | missing;
        state.compared.retain_mut(|(earlier, _)| {
            *earlier = *earlier - slots;
            !earlier.is_empty()
        });
        state.compared.push((slots, Instant::now()));
    }

    /// The slots that have been compared, and in which nothing is known to be missing.
    pub(crate) fn confirmed(&self) -> Slots {
        let state = self.state.lock();
        let sets = state.compared.iter();
        sets.fold(Slots::default(), |all, (slots, _)| all | *slots) - state.missing
    }
}
