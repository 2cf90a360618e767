//! The removal of tombstones that all members have.
//!
//! A replica purges a tombstone when every member has reported a vector that covers it, and the replica has all writes in
//! those reports. The second condition ensures that no concurrent put is still on its way. A member that is down therefore
//! holds tombstones back until it returns or is removed.
//!
//! A replica remembers a vector that covers its purged tombstones. A peer below that vector receives the whole state. That
//! peer drops the keys that are missing there, and keeps its own writes that the sender has not seen.
//!
//! A tombstone that beats a concurrent value cannot simply be removed, because that value would return. The replica
//! writes a new tombstone that replaces both, and purges that one later.

use crate::{Dot, Gossip, Record, Timer};
use quorate_machine::Effects;

/// The number of tombstones that one step handles.
const PURGED_AT_ONCE_MAX: usize = 1024;

impl Gossip {
    pub(crate) fn purge(&mut self, fx: &mut Effects<Self>) {
        if !self.peers.is_member {
            return;
        }
        let stable = self.peers.stable(self.vector());
        let tombstones = &self.store.data().tombstones;
        let due = stable
            .dots()
            .flat_map(|last| tombstones.range(Dot { count: 0, ..last }..=last));
        let mut due = Vec::from_iter(due.copied().take(PURGED_AT_ONCE_MAX));
        if due.len() == PURGED_AT_ONCE_MAX {
            fx.arm(Timer::Purge, 1..=1);
        }
        due.retain(|dot| !self.replace_hidden(*dot, fx));
        if !due.is_empty() {
            self.record(Record::Purge(due), fx);
        }
    }

    /// If the tombstone `dot` hides values, replaces it and them by a new tombstone, and returns true.
    fn replace_hidden(&mut self, dot: Dot, fx: &mut Effects<Self>) -> bool {
        let data = self.store.data();
        let Some(key) = data.keys.get(&dot).cloned() else {
            return false;
        };
        let entry = data.get(&key);
        let Some(tombstone) = entry.version(dot) else {
            return false;
        };
        let others = entry.versions().iter().filter(|other| other.dot != dot);
        let (hidden, kept): (Vec<_>, Vec<_>) = others.partition(|other| tombstone.hides(other));
        if hidden.is_empty() {
            return false;
        }
        // With the same timestamp, the new tombstone beats exactly the same values.
        let siblings = kept.iter().map(|version| version.dot).collect();
        self.append(key, tombstone.time, tombstone.content.clone(), siblings, fx);
        true
    }
}
