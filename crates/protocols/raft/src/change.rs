//! Members that change, by joint consensus (Raft paper, section 6; Ongaro's dissertation, section 4.3).
//!
//! One command names the new voters, and the leader takes three steps, each an entry of the log that must be committed before
//! the next:
//!
//! 1. **Learning.** New members are sent the log and have no vote: with an empty log they would only make a majority harder to
//!    reach. This step is left out if nobody is new.
//! 2. **Joint.** A majority of the old voters and one of the new voters are needed for everything: elections, entries, reads. So
//!    no two majorities can miss each other, however many members change at once. Changes of one member at a time do without,
//!    and were unsafe for a year (Ongaro, raft-dev, 2015).
//! 3. **Settled.** The new voters decide alone.
//!
//! All of it is in the log, so a new leader goes on where the last one stopped. A change ends early only while members learn:
//! when one of them does not answer ([`Timer::Learners`]), or the operator names the old voters.
//!
//! A leader that will not be a member hands over in the second step, and its successor takes the third. So every node is a member
//! by its own log, and no leader has to count majorities without itself. Removed members are not sent the third entry: they go on
//! asking for votes until they are stopped, and nobody who hears a leader listens.

use crate::{
    Config, Index, Members, Output, Payload, Raft, Refusal, Request, Role, StateMachine, Timer,
};
use quorate_machine::Effects;
use std::sync::Arc;

/// How many election timeouts a leader waits for an answer of a learner, which may be reading a large snapshot.
const LEARNER_ELECTION_TIMEOUTS: u32 = 30;

impl<S: StateMachine> Raft<S> {
    /// The current members: those of the latest configuration in the log, committed or not.
    pub fn members(&self) -> &Members {
        &self.members.latest().1
    }

    /// The index of the entry that [`Raft::members`] are from, 0 for the first ones; and whether it is committed.
    pub fn members_at(&self) -> (Index, bool) {
        let (at, _) = *self.members.latest();
        (at, at <= self.commit)
    }

    pub(crate) fn report_members(&self, fx: &mut Effects<Self>) {
        let (index, is_committed) = self.members_at();
        fx.output(Output::Members {
            index,
            members: self.members.latest().1.clone(),
            is_committed,
        });
    }

    /// See [`Command::ChangeMembers`](crate::Command::ChangeMembers).
    pub(crate) fn on_change_members(
        &mut self,
        config: &Config<S>,
        after: Index,
        target: Members,
        fx: &mut Effects<Self>,
    ) {
        let members = self.members();
        if members.settled() == target {
            // This change is over, or under way and will be reported.
            if members.is_settled() {
                self.report_members(fx);
            }
            return;
        }
        let is_given_up = members.voters == target.voters && !members.next.is_empty();
        let is_free = (members.is_settled() || is_given_up) && after == self.members_at().0;
        if !is_free || !self.may_append_members() || target.voters.is_empty() {
            return refuse(fx);
        }
        let learning = members.learning(&target);
        let next = if is_given_up {
            target
        } else if learning.learners().next().is_some() {
            learning
        } else {
            learning.joint()
        };
        self.append_members(config, next, fx);
    }

    /// Whether this node leads and knows that the latest configuration is committed. An entry of its own term must be, too:
    /// before that, a leader does not know what earlier ones have committed.
    fn may_append_members(&self) -> bool {
        let (at, _) = *self.members.latest();
        match &self.role {
            Role::Leader(leader) => {
                at.max(leader.first) <= self.commit && leader.successor.is_none()
            }
            _ => false,
        }
    }

    fn append_members(&mut self, config: &Config<S>, next: Members, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role {
            leader.proposals.push(Payload::Members(Arc::new(next)));
        }
        self.on_replicate(config, fx);
        self.expect_learners(config, fx);
    }

    /// Takes the next step of a change.
    pub(crate) fn go_on_changing(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let members = self.members();
        if members.is_settled() || !self.may_append_members() {
            return;
        }
        let next = if !members.is_joint() {
            if !self.have_learned(config) {
                return;
            }
            members.joint()
        } else if members.voters.contains(&config.id) {
            members.settled()
        } else {
            if let Some(successor) = self.successor(config, None) {
                self.hand_over(config, successor, fx);
            }
            return;
        };
        self.append_members(config, next, fx);
    }

    /// Whether the learners lack no more of the log than what may be in flight.
    fn have_learned(&self, config: &Config<S>) -> bool {
        let (at, members) = self.members.latest();
        let last = self.log.last().index;
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        members.learners().all(|learner| {
            let matched = leader.of(learner).map_or(Index(0), |of| of.matched);
            matched >= *at && matched.plus(config.window_entries) >= last
        })
    }

    /// Each answer of a learner gives it time for the next one.
    pub(crate) fn expect_learners(&self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.is_leader() && !self.members().next.is_empty() {
            let timeout = config
                .election_ticks
                .end()
                .saturating_mul(LEARNER_ELECTION_TIMEOUTS);
            fx.arm(Timer::Learners, timeout..=timeout);
        }
    }

    /// A new member does not answer: the change is given up.
    pub(crate) fn on_learners_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let members = self.members();
        if members.next.is_empty() {
            return;
        }
        if !self.may_append_members() {
            return self.expect_learners(config, fx);
        }
        let voters = members.voters.iter().copied();
        let old = Members::new(voters, members.context.clone());
        refuse(fx);
        self.append_members(config, old, fx);
    }
}

fn refuse<S: StateMachine>(fx: &mut Effects<Raft<S>>) {
    fx.output(Output::Refused {
        request: Request::ChangeMembers,
        refusal: Refusal::Busy,
    });
}
