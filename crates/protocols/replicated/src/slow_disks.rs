//! Slow disks: timers wait for slow members, and a leader whose disk is much slower than the others' steps down.
//!
//! See [`Machine::waits_for`](quorate_machine::Machine::waits_for).

use crate::{Config, Index, Members, StateMachine};
use quorate_machine::NodeId;
use std::hash::{Hash, Hasher};

/// The leader's disk counts as much slower if it takes at least this many times as long as the followers' disks.
const MUCH_SLOWER: u32 = 4;

/// The cap on the followers' measured time, in heartbeats. A longer time indicates an outage, not slow disks.
const OTHERS_HEARTBEATS_MAX: u32 = 100;

/// Compares how long the leader and its followers take to store the same entry, measured in heartbeat intervals.
///
/// This state only affects timing, which the model checker ignores, so all values compare equal and have the same hash.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub struct DiskRace {
    target: Index,
    heartbeats: u32,
    /// The number of heartbeats until a majority, not counting the leader, had stored the target.
    others: Option<u32>,
    /// Whether the leader's disk has stored the target since the last heartbeat.
    is_finished: bool,
    is_lost: bool,
}

impl PartialEq for DiskRace {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for DiskRace {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl DiskRace {
    /// The index of the entry whose write is being timed.
    pub fn target(&self) -> Index {
        self.target
    }

    /// Counts a heartbeat interval. `own` says whether the leader's disk has the [target](DiskRace::target), and
    /// `others` whether a majority has it without the leader. `last` is the end of the log, and the next target.
    pub fn on_heartbeat<S: StateMachine>(
        &mut self,
        config: &Config<S>,
        own: bool,
        others: bool,
        last: Index,
    ) {
        self.heartbeats = self.heartbeats.saturating_add(1);
        if others {
            let taken = self.heartbeats.min(OTHERS_HEARTBEATS_MAX);
            self.others = self.others.or(Some(taken));
        }
        // Tolerate a delay below the longest election timeout, because it costs less than electing a new leader.
        let taken = self.heartbeats.saturating_mul(config.heartbeat_ticks);
        let is_long = taken >= *config.election_ticks.end();
        let is_slower = |others: u32| self.heartbeats >= others.saturating_mul(MUCH_SLOWER);
        self.is_lost |= is_long && self.others.is_some_and(is_slower);
        if own {
            *self = DiskRace {
                target: last,
                is_lost: self.is_lost,
                ..DiskRace::default()
            };
        }
    }

    /// Notes that the leader's disk has the entries up to `durable`.
    #[doc(hidden)]
    #[inline]
    pub fn on_own_sync(&mut self, durable: Index) {
        self.is_finished |= durable >= self.target;
    }

    /// Whether a measurement is in progress. It counts heartbeats, so the heartbeat timer must not be fired early. Once
    /// the leader's disk has the target, the next heartbeat has the same result whenever it comes.
    pub fn is_running(&self) -> bool {
        self.heartbeats > 0 && !self.is_finished
    }

    /// Whether another member would serve much faster, so that the leader should step down.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }
}

/// Whether reaching a majority depends on the `delayed` members: the members in `heard`, which have answered, are not a
/// majority alone, but are a majority together with them.
pub fn is_decided_by(delayed: &[NodeId], heard: &[NodeId], members: &Members) -> bool {
    !members.decide(|member| heard.contains(&member))
        && members.decide(|member| heard.contains(&member) || delayed.contains(&member))
}
