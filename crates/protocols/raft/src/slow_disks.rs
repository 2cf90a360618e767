//! Handling of slow disks: timeouts are extended for a member with a slow disk, and a leader with a slow disk steps
//! down.
//!
//! The election and quorum timers pause while a slow disk delays a vote or an acknowledgement that the node needs
//! ([`Machine::waits_for`](quorate_machine::Machine::waits_for)). A node sends these replies only after a sync, so
//! without the pause a slow node would look like a failed one. If all disks are slow, the group keeps its leader and
//! answers clients slowly.
//!
//! A leader steps down if enough followers to form a majority have much faster disks than its own. The leader answers
//! clients only after its own disk has synced, so electing one of those followers makes the answers faster.
//!
//! These rules only change when timeouts occur. The model checker tries every timing, so the model and the TLA+
//! specification omit the rules. Comparisons of two states also ignore the measured disk speeds
//! ([`DiskRace`](quorate_replicated::slow_disks::DiskRace)).

use crate::{Config, Index, Leader, Members, Raft, Role, StateMachine, Timer};
use quorate_machine::NodeId;
use quorate_replicated::slow_disks::is_decided_by;

impl<S: StateMachine> Leader<S> {
    /// Compares the speed of the leader's disk with that of the followers' disks. Call this once per heartbeat
    /// interval. `last` is the index of the last log entry.
    pub(crate) fn compare_disks(&mut self, config: &Config<S>, members: &Members, last: Index) {
        let to = self.race.target();
        let is_there = |member| self.of(member).is_some_and(|of| of.matched >= to);
        let own = is_there(config.id);
        let others = members.decide(|member| member != config.id && is_there(member));
        self.race.on_heartbeat(config, own, others, last);
    }

    /// Whether the leader is measuring the speed of its disk. The measurement uses heartbeats as its clock, so the
    /// caller must not fire the heartbeat timer early while this returns true.
    pub fn is_timing_its_disk(&self) -> bool {
        self.race.is_running()
    }

    /// Whether this leader's disk is so much slower than the followers' that it should step down.
    pub(crate) fn is_too_slow(&self) -> bool {
        self.race.is_lost()
    }
}

impl<S: StateMachine> Raft<S> {
    /// See [`Machine::waits_for`](quorate_machine::Machine::waits_for).
    pub(crate) fn waits_for_disks(
        &self,
        config: &Config<S>,
        timer: Timer,
        delayed: &[NodeId],
    ) -> bool {
        let own = || delayed.contains(&config.id);
        let members = self.members();
        match (timer, &self.role) {
            (Timer::Quorum, Role::Leader(leader)) => {
                let heard = leader.progress.iter();
                let heard = heard.filter(|of| of.active || of.member == config.id);
                let heard: Vec<NodeId> = heard.map(|of| of.member).collect();
                is_decided_by(delayed, &heard, members)
            }
            // Pause a follower's election timer while its own disk is slow. An election would not help, because the
            // requests for votes would wait for the same disk. Also, the disk may be writing a vote for another
            // candidate, and that candidate needs time to receive the vote and win.
            (Timer::Election, Role::Follower) => own(),
            (Timer::Election, Role::PreCandidate(voters) | Role::Candidate(voters)) => {
                own() || is_decided_by(delayed, voters, members)
            }
            _ => false,
        }
    }
}
