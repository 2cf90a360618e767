//! Slow disks: timers wait for slow members, and a slow leader steps down.
//!
//! Votes and acknowledgements wait for the disks of those who give them. A node that is only slow must not look like
//! one that has stopped, so the timers that end candidacies and leaderships stand still for it
//! ([`Machine::waits_for`](quorate_machine::Machine::waits_for)). With slow disks on all members one leader serves
//! slowly.
//!
//! A leader's answers to its clients wait for its own disk. If that is much slower than those of a majority of
//! *others*, the leader steps down: the others elect one of themselves.
//!
//! All this is a matter of durations. A checker fires armed timers at any moment, so neither model nor specification knows
//! of it, and what is remembered for it is no part of a state ([`Timing`]).

use crate::{Config, Index, Leader, Members, Raft, Role, StateMachine, Timer};
use quorate_machine::NodeId;
use std::hash::{Hash, Hasher};

/// The leader's disk is much slower than others if it takes so many times as long.
const MUCH_SLOWER: u32 = 4;

/// Others that took longer were away, whatever their disks are like.
const OTHERS_HEARTBEATS_MAX: u32 = 100;

/// A value that only affects the duration of timers. States that differ in it alone are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timing<T>(pub(crate) T);

impl<T> PartialEq for Timing<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Timing<T> {}

impl<T> Hash for Timing<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// A race between the leader's disk and those of the others, measured in heartbeats.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Race {
    /// The entry that all are to have.
    to: Index,
    heartbeats: u32,
    /// Heartbeats until a majority had it without the leader.
    others: Option<u32>,
    /// Whether the leader's disk has lost a race, by far.
    lost: bool,
}

impl<S: StateMachine> Leader<S> {
    /// Another heartbeat interval has passed. `last` is the end of the log.
    pub(crate) fn compare_disks(&mut self, config: &Config<S>, members: &Members, last: Index) {
        let to = self.race.0.to;
        let is_there = |member| self.of(member).is_some_and(|of| of.matched >= to);
        let own = is_there(config.id);
        let others = members.decide(|member| member != config.id && is_there(member));
        let race = &mut self.race.0;
        race.heartbeats = race.heartbeats.saturating_add(1);
        if others {
            let taken = race.heartbeats.min(OTHERS_HEARTBEATS_MAX);
            race.others = race.others.or(Some(taken));
        }
        // Shorter delays cost less than an election.
        let taken = race.heartbeats.saturating_mul(config.heartbeat_ticks);
        let is_long = taken >= *config.election_ticks.end();
        let is_slower = |others: u32| race.heartbeats >= others.saturating_mul(MUCH_SLOWER);
        race.lost |= is_long && race.others.is_some_and(is_slower);
        if own {
            let lost = race.lost;
            *race = Race {
                to: last,
                lost,
                ..Race::default()
            };
        }
    }

    /// Whether heartbeats measure how long this leader's disk takes, and must come at their times.
    pub fn is_timing_its_disk(&self) -> bool {
        self.race.0.heartbeats > 0
    }

    /// Whether another member would serve faster.
    pub(crate) fn gives_way(&self) -> bool {
        self.race.0.lost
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
            // Whatever it would say to others waits, too. If it is a vote, the candidate needs a while after that.
            (Timer::Election, Role::Follower) => own(),
            (Timer::Election, Role::PreCandidate(voters) | Role::Candidate(voters)) => {
                own() || is_decided_by(delayed, voters, members)
            }
            _ => false,
        }
    }
}

/// Whether the members that were heard are no majority, and can be one with the delayed ones.
fn is_decided_by(delayed: &[NodeId], heard: &[NodeId], members: &Members) -> bool {
    !members.decide(|member| heard.contains(&member))
        && members.decide(|member| heard.contains(&member) || delayed.contains(&member))
}
