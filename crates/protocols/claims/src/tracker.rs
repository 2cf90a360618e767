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

use crate::{Claims, Extension, LeaseId};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The shortest time between two checkpoints, and the age at which a lease's deadline is recorded.
const CHECKPOINT_MIN_MS: u64 = 500;
/// The longest time between two checkpoints while any deadline is recorded.
const CHECKPOINT_MAX_MS: u64 = 60_000;
/// The deadlines in one checkpoint. Further ones wait for the next.
const DEADLINES_MAX: usize = 16 << 10;

/// The lease deadlines that a leader tracks, in milliseconds on any monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LeaseTracker {
    leases: BTreeMap<LeaseId, Kept>,
    /// The leases that are not ending yet, by the time at which they will.
    due: BTreeSet<(u64, LeaseId)>,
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
    /// Whether the lease was renewed in this epoch.
    renewed: bool,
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
    /// live from now on.
    pub fn follow(&mut self, now_ms: u64, claims: &Claims) {
        if self.origin_ms.is_none() {
            self.origin_ms = Some((now_ms, claims.clock_ms));
            (self.checkpoint_ms, self.recorded_ms) = (now_ms, now_ms);
        }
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
        let clock_ms = self.on_log_clock(now_ms);
        for (&id, lease) in &claims.leases {
            let left_ms = lease.deadline_ms.map(|at| at.saturating_sub(clock_ms));
            let until_ms = now_ms.saturating_add(left_ms.unwrap_or(lease.ttl_ms));
            if let Entry::Vacant(new) = self.leases.entry(id) {
                new.insert(Kept {
                    ttl_ms: lease.ttl_ms,
                    renewed: false,
                    recorded: left_ms.is_some(),
                    until_ms,
                    ending: false,
                });
                self.due.insert((until_ms, id));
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
        let mut any_recorded = false;
        let mut deadlines = Vec::new();
        for (id, kept) in &mut self.leases {
            let Some(lease) = claims.leases.get(id).filter(|_| !kept.renewed) else {
                continue;
            };
            let followed_ms = kept.until_ms.saturating_sub(kept.ttl_ms);
            let age_ms = now_ms.saturating_sub(followed_ms);
            if lease.deadline_ms.is_some() {
                any_recorded = true;
            } else if age_ms >= CHECKPOINT_MIN_MS && deadlines.len() < DEADLINES_MAX {
                kept.recorded = true;
                deadlines.push((*id, kept.until_ms));
            }
        }
        let pause_ms = self.checkpoint_ms.saturating_sub(self.recorded_ms) / 2;
        if !deadlines.is_empty() {
            self.recorded_ms = now_ms;
        } else if !any_recorded || waited_ms < pause_ms.min(CHECKPOINT_MAX_MS) {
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
        if kept.ending {
            return false;
        }
        self.due.remove(&(kept.until_ms, id));
        kept.renewed = true;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    /// The time at which a lease of 6 s that nobody renews is due, and the checkpoints until then.
    fn expiry_with_terms_of(term_ms: u64) -> (u64, usize) {
        let mut claims = Claims::default();
        claims.apply(1, &Command::Open { ttl_ms: 6000 });
        let (mut tracker, mut checkpoints) = (LeaseTracker::default(), 0);
        for now_ms in (0..60_000).step_by(100) {
            let index = now_ms + 2;
            if now_ms % term_ms == 0 {
                claims.apply(index, &Command::Reign);
                tracker = LeaseTracker::of_epoch(index);
            }
            tracker.follow(now_ms, &claims);
            if !tracker.take_due(now_ms).is_empty() {
                return (now_ms, checkpoints);
            }
            if let Some(checkpoint) = tracker.checkpoint(now_ms, &claims) {
                claims.apply_extension(index + 1, &checkpoint);
                checkpoints += 1;
            }
        }
        panic!("the lease does not expire");
    }

    #[test]
    fn a_lease_expires_neither_early_nor_much_later_when_leaders_change() {
        for term_ms in [700, 1000, 2000, 4000, 5900, 60_000] {
            let (due_ms, checkpoints) = expiry_with_terms_of(term_ms);
            assert!((6000..=12_000).contains(&due_ms), "{term_ms}: {due_ms}");
            assert!(checkpoints <= 12, "{term_ms}: {checkpoints}");
        }
    }
}
