//! Notices the ledgers that do not take this node's spans, whatever the probes say.

use crate::{LedgerId, Slots, Table};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Spans that wait for so long are stalled. An ordinary hand-over takes less.
pub(crate) const STALL: Duration = Duration::from_secs(4);

/// A node that is not ready may get no further spans to try, so a stall that is not repeated expires.
const EXPIRY: Duration = Duration::from_secs(15);

/// The stalled ledgers, each with the latest time at which that was noticed.
#[derive(Default)]
pub(crate) struct Stalls {
    ledgers: Mutex<BTreeMap<LedgerId, Instant>>,
    /// Spares accepted spans the lock.
    has_any: AtomicBool,
}

impl Stalls {
    /// Records that spans of `slots` are stalled.
    pub(crate) fn note(&self, table: &Table, slots: Slots) {
        let mut ledgers = self.ledgers.lock();
        let open = table.view().open();
        let stalled = open.filter(|(_, ledger)| !(ledger.slots & slots).is_empty());
        ledgers.retain(|id, _| !table.view().has_closed(*id));
        ledgers.extend(stalled.map(|(id, _)| (id, Instant::now())));
        self.has_any.store(!ledgers.is_empty(), Ordering::Relaxed);
    }

    /// Records that a ledger has taken spans in good time.
    pub(crate) fn clear(&self, ledger: LedgerId) {
        if self.has_any.load(Ordering::Relaxed) {
            let mut ledgers = self.ledgers.lock();
            ledgers.remove(&ledger);
            self.has_any.store(!ledgers.is_empty(), Ordering::Relaxed);
        }
    }

    /// An open ledger that is stalled.
    pub(crate) fn first(&self, table: &Table) -> Option<LedgerId> {
        let ledgers = self.ledgers.lock();
        let mut recent = ledgers.iter().filter(|(_, at)| at.elapsed() < EXPIRY);
        recent.find_map(|(id, _)| (!table.view().has_closed(*id)).then_some(*id))
    }
}
