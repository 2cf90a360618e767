//! Lease deadlines, which the leader tracks.
//!
//! Clocks of two members are never compared. A leader gives every lease its full time to live from the moment in which
//! its epoch is in the log, so a change of leader only makes leases longer. A client counts its lease from the moment
//! in which it *sent* the last keep-alive that was answered, and the leader from when that keep-alive arrived: the
//! client stops first, unless its clock runs slower than the leader's by more than what it leaves as a margin.
//!
//! If leaders changed more often than its time to live, a lease that nobody renews would never expire. So a leader
//! records the deadlines of leases that have not been renewed in its epoch, on a clock that the log carries from leader
//! to leader ([`Extension::Checkpoint`]). That clock omits the time between a leader's last checkpoint and the next
//! epoch, so it never runs ahead. A recorded deadline is removed from the log before a renewal is confirmed.
//!
//! A lease therefore expires late rather than early. Time without a leader does not count, and neither does a leadership of
//! less than half a second. Only the first renewal of a recorded lease under each leader writes to the log.
//!
//! An expiry names the leader epoch in which it was decided. One from an earlier epoch is ignored, because the new leader
//! may have renewed the lease. For the same reason, a leader confirms no keep-alive until its epoch is in the log.
//!
//! Only the first [`LeaseTracker::follow`] of an epoch visits all leases. Lease ids increase, so a later one finds the new
//! leases at the end of the map, however many entries have passed. An idle tracker does constant work.

use crate::lease::Lease;
use crate::{Claims, Extension, LeaseId};
use rpds::RedBlackTreeMapSync as Map;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

/// The shortest time between two checkpoints, and the age at which a lease's deadline is recorded.
const CHECKPOINT_MIN_MS: u64 = 500;
/// The longest time between two checkpoints while any deadline is recorded.
const CHECKPOINT_MAX_MS: u64 = 60_000;
/// The deadlines in one checkpoint. Further ones wait for the next.
const DEADLINES_MAX: usize = 16 << 10;
/// The entries that the sweep visits for each lease that has ended. About one entry in so many is left over.
const SWEPT_PER_END: usize = 4;

/// The lease deadlines that a leader tracks, in milliseconds on any monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseTracker {
    /// The leases at the last `follow`. The map shares its nodes with the replicated state.
    followed: Map<LeaseId, Lease>,
    /// This map and the three sets also have ended leases, until the sweep reaches them.
    leases: BTreeMap<LeaseId, Kept>,
    /// The leases that are not ending yet, by the time at which they will.
    due: BTreeSet<(u64, LeaseId)>,
    /// The leases without a renewal in this epoch whose deadline has not been seen in the log.
    unlogged: BTreeSet<LeaseId>,
    /// The other leases without a renewal in this epoch.
    logged: BTreeSet<LeaseId>,
    /// The last entry of `leases` that the sweep has visited.
    swept: LeaseId,
    epoch: u64,
    /// The first time at which leases were followed, on the leader's clock and on the log's.
    origin_ms: Option<(u64, u64)>,
    /// The time of the last checkpoint.
    checkpoint_ms: u64,
    /// The time of the last checkpoint with new deadlines, or else the origin.
    recorded_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kept {
    ttl_ms: u64,
    until_ms: u64,
    /// Whether the log has a deadline for the lease, or may get one from a checkpoint in flight.
    recorded: bool,
    /// Whether the lease's end is being written to the log. A renewal is too late now: the entry may yet be committed.
    ending: bool,
}

impl LeaseTracker {
    /// The tracker of the leader with this [epoch](Claims::leader_epoch).
    pub fn of_epoch(epoch: u64) -> Self {
        LeaseTracker {
            epoch,
            ..LeaseTracker::default()
        }
    }

    /// Updates the tracked leases from `claims`. New ones keep their recorded deadline, or else get their full time to
    /// live from now on. `claims` must not be older than in the previous call.
    pub fn follow(&mut self, now_ms: u64, claims: &Claims) {
        if self.origin_ms.is_none() {
            self.origin_ms = Some((now_ms, claims.clock_ms));
            (self.checkpoint_ms, self.recorded_ms) = (now_ms, now_ms);
        }
        let clock_ms = self.on_log_clock(now_ms);
        let newest = (self.followed.last()).map_or(Unbounded, |(id, _)| Excluded(*id));
        let mut count = self.followed.size();
        for (&id, lease) in claims.leases.range((newest, Unbounded)) {
            let left_ms = lease.deadline_ms.map(|at| at.saturating_sub(clock_ms));
            let until_ms = now_ms.saturating_add(left_ms.unwrap_or(lease.ttl_ms));
            let kept = Kept {
                ttl_ms: lease.ttl_ms,
                recorded: left_ms.is_some(),
                until_ms,
                ending: false,
            };
            match kept.recorded {
                true => self.logged.insert(id),
                false => self.unlogged.insert(id),
            };
            self.leases.insert(id, kept);
            self.due.insert((until_ms, id));
            count += 1;
        }
        self.followed = claims.leases.clone();
        let ended = count.saturating_sub(self.followed.size());
        self.sweep(ended * SWEPT_PER_END);
    }

    /// Removes the ended leases among the next `count` entries. The sweep wraps around.
    fn sweep(&mut self, count: usize) {
        let later = self.leases.range((Excluded(self.swept), Unbounded));
        let entries = later.chain(self.leases.range(..=self.swept)).take(count);
        for (id, until_ms) in Vec::from_iter(entries.map(|(id, kept)| (*id, kept.until_ms))) {
            self.swept = id;
            if !self.followed.contains_key(&id) {
                self.leases.remove(&id);
                self.due.remove(&(until_ms, id));
                self.unlogged.remove(&id);
                self.logged.remove(&id);
            }
        }
    }

    fn on_log_clock(&self, time_ms: u64) -> u64 {
        let (own_ms, log_ms) = self.origin_ms.unwrap_or_default();
        log_ms.saturating_add(time_ms.saturating_sub(own_ms))
    }

    /// The checkpoint to append to the log, if one is due. Checkpoints become rarer as the recorded deadlines age, so a
    /// change of leader loses at most a third of that age, and an idle cluster writes little.
    pub fn checkpoint(&mut self, now_ms: u64, claims: &Claims) -> Option<Extension> {
        let waited_ms = now_ms.saturating_sub(self.checkpoint_ms);
        if self.origin_ms.is_none() || waited_ms < CHECKPOINT_MIN_MS {
            return None;
        }
        let mut deadlines = self.deadlines_to_record(now_ms, claims);
        while self.logged.first().is_some_and(|id| !claims.has(*id)) {
            self.logged.pop_first();
        }
        let pause_ms = self.checkpoint_ms.saturating_sub(self.recorded_ms) / 2;
        if !deadlines.is_empty() {
            self.recorded_ms = now_ms;
        } else if self.logged.is_empty() || waited_ms < pause_ms.min(CHECKPOINT_MAX_MS) {
            return None;
        }
        self.checkpoint_ms = now_ms;
        for (_, until_ms) in &mut deadlines {
            *until_ms = self.on_log_clock(*until_ms);
        }
        Some(Extension::Checkpoint {
            epoch: self.epoch,
            clock_ms: self.on_log_clock(now_ms),
            deadlines,
        })
    }

    /// The deadlines that the log lacks, on the leader's clock. Those of a lost checkpoint are returned again.
    fn deadlines_to_record(&mut self, now_ms: u64, claims: &Claims) -> Vec<(LeaseId, u64)> {
        let (mut deadlines, mut settled) = (Vec::new(), Vec::new());
        for id in &self.unlogged {
            let (Some(lease), Some(kept)) = (claims.leases.get(id), self.leases.get_mut(id)) else {
                settled.push(*id);
                continue;
            };
            if lease.deadline_ms.is_some() {
                self.logged.insert(*id);
                settled.push(*id);
                continue;
            }
            let followed_ms = kept.until_ms.saturating_sub(kept.ttl_ms);
            // Leases are followed in the order of their ids, so the remaining ones are no older.
            let is_young = now_ms.saturating_sub(followed_ms) < CHECKPOINT_MIN_MS;
            if is_young || deadlines.len() == DEADLINES_MAX {
                break;
            }
            kept.recorded = true;
            deadlines.push((*id, kept.until_ms));
        }
        for id in settled {
            self.unlogged.remove(&id);
        }
        deadlines
    }

    /// The command that must take effect before a [renewal](LeaseTracker::renew) of this lease is confirmed, if any.
    pub fn renewal(&self, lease: LeaseId, claims: &Claims) -> Option<Extension> {
        let epoch = self.epoch;
        let is_logged = epoch == claims.leader_epoch && claims.renewed.contains(&lease);
        let is_recorded = self.leases.get(&lease).is_none_or(|kept| kept.recorded);
        (is_recorded && !is_logged).then_some(Extension::Renew { lease, epoch })
    }

    /// Renews a lease on a keep-alive. False if the keep-alive must not be confirmed: the lease is expiring, or is not followed yet.
    pub fn renew(&mut self, now_ms: u64, id: LeaseId) -> bool {
        // A leader follows leases once its epoch is in the log. Until then an expiry by the previous leader is still valid.
        let Some(kept) = self.leases.get_mut(&id) else {
            return false;
        };
        if kept.ending || !self.followed.contains_key(&id) {
            return false;
        }
        self.due.remove(&(kept.until_ms, id));
        self.unlogged.remove(&id);
        self.logged.remove(&id);
        kept.until_ms = now_ms.saturating_add(kept.ttl_ms);
        self.due.insert((kept.until_ms, id));
        true
    }

    /// Takes the leases that have expired, each once. The caller must append their expiry to the log.
    pub fn take_due(&mut self, now_ms: u64) -> Vec<LeaseId> {
        let mut due = Vec::new();
        while let Some(&(until_ms, id)) = self.due.first()
            && until_ms <= now_ms
        {
            self.due.pop_first();
            if let Some(kept) = self.leases.get_mut(&id)
                && self.followed.contains_key(&id)
            {
                kept.ending = true;
                due.push(id);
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

#[cfg(test)]
mod tests;
