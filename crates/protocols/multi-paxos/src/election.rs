//! Phase 1 on the proposer's side: how a member becomes the leader, and how it steps down.
//!
//! Safety needs none of the timers here. They keep a working leader in place, so that proposers do not preempt each
//! other for ever ("Paxos Made Simple", section 2.4).
//!
//! A member first asks whether it could win (a pre-vote), and members that have a leader ignore other candidates. Members
//! also refuse a pre-vote to a candidate that lacks more than one message of chosen values, because another member can
//! serve sooner.
//!
//! A candidate makes its ballot durable before it asks for promises. A promise counts only with its last page. New
//! commands wait in a queue until the reported slots are proposed again. If no vote is reported, the leader writes
//! nothing.

use crate::{Ballot, Leader, Message, MultiPaxos, Promise, Record, Role, Slots, Timer};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::{Config, Index, Output, StateMachine};

/// A candidate waits this many election timeouts, because two syncs in sequence precede each promise.
const CANDIDACY_TIMEOUTS: u32 = 3;

/// The state of phase 1.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Candidate<C> {
    /// The members whose promise is not complete, each with the slot after which its next page begins.
    pub awaited: Vec<(NodeId, Index)>,
    /// The vote of the highest ballot that other members have reported in each slot.
    pub found: Slots<C>,
}

impl<S: StateMachine> MultiPaxos<S> {
    /// The first timeout forgets the leader, which frees this member to promise to another. The second one comes after
    /// a random time, so that two members rarely become candidates at once.
    pub(crate) fn on_election_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.is_leader() {
            return;
        }
        if self.leader.take().is_some() {
            let (start, end) = (*config.election_ticks.start(), *config.election_ticks.end());
            return fx.arm(Timer::Election, 1..=end.saturating_sub(start).max(1));
        }
        let Some(ballot) = self.promised.next_of(config.id, &config.members) else {
            return; // All ballots are used up, and none may be used twice.
        };
        if !config.pre_vote || config.majority() == 1 {
            return self.prepare(config, ballot, fx);
        }
        self.role = Role::PreCandidate(vec![config.id]);
        fx.arm(Timer::Election, config.election_ticks.clone());
        let chosen = self.chosen;
        for peer in config.peers() {
            fx.send(peer, Message::PreVote { ballot, chosen });
        }
    }

    pub(crate) fn on_pre_voted(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        ballot: Ballot,
        fx: &mut Effects<Self>,
    ) {
        let Role::PreCandidate(agreed) = &mut self.role else {
            return;
        };
        if self.promised.next_of(config.id, &config.members) != Some(ballot) {
            return;
        }
        if let Err(place) = agreed.binary_search(&from) {
            agreed.insert(place, from);
        }
        if agreed.len() >= config.majority() {
            self.prepare(config, ballot, fx);
        }
    }

    /// Begins phase 1. The ballot is durable before any member sees it, so that a restart cannot use it again.
    fn prepare(&mut self, config: &Config<S>, ballot: Ballot, fx: &mut Effects<Self>) {
        self.promise(ballot, fx);
        let after = self.chosen;
        self.role = Role::Candidate(Candidate {
            awaited: config.members.iter().map(|one| (*one, after)).collect(),
            found: Slots::empty_after(after),
        });
        Self::await_promises(config, fx);
        for peer in config.peers() {
            fx.send(peer, Message::Prepare { ballot, after });
        }
        // The candidate's own promise counts once it is durable. The leader reads its own votes in place.
        let own = Promise {
            ballot,
            after,
            votes: Vec::new(),
            has_more: false,
        };
        fx.send(config.id, Message::Promise(own));
    }

    fn await_promises(config: &Config<S>, fx: &mut Effects<Self>) {
        let longer = |ticks: &u32| ticks.saturating_mul(CANDIDACY_TIMEOUTS);
        let ticks = &config.election_ticks;
        fx.arm(Timer::Election, longer(ticks.start())..=longer(ticks.end()));
    }

    /// Takes one page of a promise. The promise counts only with its last page.
    pub(crate) fn on_promise(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        promise: Promise<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        let (ballot, after) = (promise.ballot, promise.last());
        let Role::Candidate(candidate) = &mut self.role else {
            return;
        };
        let mut awaited = candidate.awaited.iter();
        let place = awaited.position(|page| *page == (from, promise.after));
        let Some(place) = place.filter(|_| ballot == self.promised) else {
            return;
        };
        for run in promise.votes {
            candidate.found.merge(run);
        }
        if promise.has_more {
            candidate.awaited[place].1 = after;
            fx.send(from, Message::Prepare { ballot, after });
            return Self::await_promises(config, fx);
        }
        candidate.awaited.remove(place);
        if config.members.len() - candidate.awaited.len() >= config.majority() {
            let found = std::mem::take(&mut candidate.found);
            self.lead(config, found, fx);
        }
    }

    fn lead(&mut self, config: &Config<S>, found: Slots<S::Command>, fx: &mut Effects<Self>) {
        let recovered = found.last().max(self.slots.last());
        let leader = Leader::new(config, self.chosen, found, recovered);
        self.role = Role::Leader(Box::new(leader));
        self.leader = Some(config.id);
        fx.disarm(Timer::Election);
        if config.check_quorum {
            Self::await_quorum(config, fx);
        }
        Self::await_heartbeat(config, fx);
        self.on_propose(config, true, fx);
    }

    /// Raises the promise. The record also stores the chosen prefix, which votes of the new ballot extend.
    pub(crate) fn promise(&mut self, ballot: Ballot, fx: &mut Effects<Self>) {
        if ballot > self.promised {
            self.promised = ballot;
            let chosen = self.chosen;
            fx.persist(Record::Promised { ballot, chosen });
        }
    }

    pub(crate) fn on_rejected(
        &mut self,
        config: &Config<S>,
        promised: Ballot,
        fx: &mut Effects<Self>,
    ) {
        if promised > self.promised {
            self.follow(config, None, fx);
            self.promise(promised, fx);
        }
    }

    /// Becomes or stays a follower. A leader refuses the requests that it has not proposed.
    pub(crate) fn follow(
        &mut self,
        config: &Config<S>,
        leader: Option<NodeId>,
        fx: &mut Effects<Self>,
    ) {
        if let Role::Leader(former) = std::mem::replace(&mut self.role, Role::Follower) {
            for timer in [Timer::Heartbeat, Timer::Quorum, Timer::Propose] {
                fx.disarm(timer);
            }
            for request in former.waiting() {
                fx.output(Output::not_leader(request, leader));
            }
        }
        self.leader = leader;
        let (start, end) = (*config.election_ticks.start(), *config.election_ticks.end());
        let end = if leader.is_some() { start } else { end };
        fx.arm(Timer::Election, start..=end);
    }

    /// A leader that no majority answers steps down, so that its clients try other members. So does one whose disk is
    /// much slower than those of the others.
    pub(crate) fn on_quorum_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.heard(config.id).count() < config.majority() || leader.race.is_lost() {
            return self.follow(config, None, fx);
        }
        for progress in &mut leader.progress {
            progress.is_active = false;
        }
        Self::await_quorum(config, fx);
    }

    fn await_quorum(config: &Config<S>, fx: &mut Effects<Self>) {
        let ticks = *config.election_ticks.end();
        fx.arm(Timer::Quorum, ticks..=ticks);
    }

    /// Answers wait for disks, so the timers that detect failures wait for members that are only slow.
    pub(crate) fn waits_for_disks(
        &self,
        config: &Config<S>,
        timer: Timer,
        delayed: &[NodeId],
    ) -> bool {
        let is_decided_by_delayed = |has_answered: &dyn Fn(NodeId) -> bool| {
            let all = || config.members.iter();
            let answered = all().filter(|one| has_answered(**one));
            let expected = all().filter(|one| has_answered(**one) || delayed.contains(one));
            answered.count() < config.majority() && expected.count() >= config.majority()
        };
        match (timer, &self.role) {
            (Timer::Quorum, Role::Leader(leader)) => {
                is_decided_by_delayed(&|member| leader.heard(config.id).any(|one| one == member))
            }
            (Timer::Election, _) if delayed.contains(&config.id) => true,
            (Timer::Election, Role::PreCandidate(agreed)) => {
                is_decided_by_delayed(&|member| agreed.contains(&member))
            }
            (Timer::Election, Role::Candidate(Candidate { awaited, .. })) => {
                is_decided_by_delayed(&|member| awaited.iter().all(|(one, _)| *one != member))
            }
            _ => false,
        }
    }
}
