//! Lease deadlines, which the leader tracks.
//!
//! Clocks of two members are never compared. A leader gives every lease its full time to live from the moment in which
//! its epoch is in the log, so a change of leader only makes leases longer. A client counts its lease from the moment
//! in which it *sent* the last keep-alive that was answered, and the leader from when that keep-alive arrived: the
//! client stops first, unless its clock runs slower than the leader's by more than what it leaves as a margin.

use crate::{Claims, LeaseId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The lease deadlines that a leader tracks, in milliseconds on any monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseTracker {
    leases: BTreeMap<LeaseId, Kept>,
    /// The leases that are not ending yet, by the time at which they will.
    due: BTreeSet<(u64, LeaseId)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kept {
    ttl_ms: u64,
    until_ms: u64,
    /// Whether the lease's end is being written to the log. A renewal is too late now: the entry may yet be committed.
    ending: bool,
}

impl LeaseTracker {
    /// Updates the tracked leases from `claims`. New ones get their full time to live from now on.
    pub fn follow(&mut self, now_ms: u64, claims: &Claims) {
        let gone: Vec<LeaseId> = self
            .leases
            .keys()
            .copied()
            .filter(|id| !claims.has(*id))
            .collect();
        for id in gone {
            if let Some(kept) = self.leases.remove(&id) {
                self.due.remove(&(kept.until_ms, id));
            }
        }
        for (id, ttl_ms) in claims.leases() {
            let until_ms = now_ms.saturating_add(ttl_ms);
            if let Entry::Vacant(new) = self.leases.entry(id) {
                new.insert(Kept {
                    ttl_ms,
                    until_ms,
                    ending: false,
                });
                self.due.insert((until_ms, id));
            }
        }
    }

    /// Renews a lease on a keep-alive. False if the keep-alive must not be confirmed: the lease is expiring, or is not followed yet.
    pub fn renew(&mut self, now_ms: u64, id: LeaseId) -> bool {
        // A leader follows leases once its epoch is in the log. Until then an expiry by the previous leader is still valid.
        let Some(kept) = self.leases.get_mut(&id) else {
            return false;
        };
        if kept.ending {
            return false;
        }
        self.due.remove(&(kept.until_ms, id));
        kept.until_ms = now_ms.saturating_add(kept.ttl_ms);
        self.due.insert((kept.until_ms, id));
        true
    }

    /// Takes the leases that have expired, each once. The caller must append their expiry to the log.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<LeaseId> {
        let later = self.due.split_off(&(now_ms.saturating_add(1), LeaseId(0)));
        let due = std::mem::replace(&mut self.due, later);
        let due = due.into_iter().map(|(_, id)| id).collect();
        for id in &due {
            if let Some(kept) = self.leases.get_mut(id) {
                kept.ending = true;
            }
        }
        due
    }

    /// Puts back a lease whose expiry could not be appended to the log: `take_due` returns it again.
    pub fn put_back(&mut self, id: LeaseId) {
        if let Some(kept) = self.leases.get(&id) {
            self.due.insert((kept.until_ms, id));
        }
    }
}
