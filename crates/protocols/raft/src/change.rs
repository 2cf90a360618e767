//! Membership changes by joint consensus (section 6; dissertation, section 4.3).
//!
//! One command names the new voters, and the leader then takes three steps. Each step is a log entry, which must be
//! committed before the next step begins:
//!
//! 1. **Learning.** The new members receive the log as *learners*, which have no vote. If they became voters while
//!    their logs were empty, a majority would be harder to reach. The leader skips this step if no member is new.
//! 2. **Joint.** Elections, commits and reads need both a majority of the old voters and a majority of the new voters.
//!    So any two quorums intersect, however many members change at once. This crate does not use the alternative of
//!    changing one member at a time, which had a safety bug for a year (Ongaro, raft-dev, 2015).
//! 3. **Settled.** The change is finished, and only a majority of the new voters is needed.
//!
//! The log records the progress of a change, so a new leader continues where the previous one stopped. The leader can
//! abandon a change only while the new members are still learners. It does so if one of them stops replying
//! ([`Timer::Learners`]), or if the operator requests a change back to the old voters. It appends the old configuration
//! again. Until that entry is committed, a successor that lacks it can still complete the change. So after a timeout,
//! the leader refuses the change only once the entry is committed. While it owes that refusal, a retry waits for it too.
//!
//! A leader that is being removed transfers its leadership once the joint configuration is committed. Its successor
//! appends the final configuration. So a leader is always a voter, and counts towards its own majorities.
//!
//! Removed members do not receive the final configuration, so their own logs still list them as members. They keep
//! requesting votes until they are shut down. Nodes that know a leader ignore these requests.

use crate::{
    Config, Index, Members, Output, Payload, Raft, Refusal, Request, Role, StateMachine, Timer,
};
use quorate_machine::{Effects, NodeId};
use std::sync::Arc;

/// The number of election timeouts that the leader waits for a reply from a learner. The time is long because the
/// learner may be loading a large snapshot.
const LEARNER_ELECTION_TIMEOUTS: u32 = 30;

impl<S: StateMachine> Raft<S> {
    /// The current members: those of the latest configuration in the log, committed or not.
    pub fn members(&self) -> &Members {
        &self.members.latest().1
    }

    /// The index of the entry that defines [`Raft::members`], and whether that entry is committed. The index is 0 for
    /// the initial members.
    pub fn members_at(&self) -> (Index, bool) {
        let (at, _) = *self.members.latest();
        (at, at <= self.commit)
    }

    /// A value that changes whenever [`Output::Members`] is due. The index alone is not enough, because a later leader can
    /// replace an uncommitted configuration by another one at the same index.
    pub(crate) fn members_mark(&self) -> (Index, Option<Arc<Members>>) {
        (self.members.latest().0, self.members.uncommitted().cloned())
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
            // Start no new change: the group already has the requested members, or is changing to them. In the first
            // case, report the members now. In the second, they are reported when the change finishes.
            if members.is_settled() {
                self.report_members(fx);
            }
            if let Role::Leader(leader) = &mut self.role {
                // A refusal does not name its change, so the caller would take it for the answer to this request.
                leader.owes_refusal = false;
            }
            return;
        }
        if self.owes_refusal_of(&target) {
            // A successor can still complete this change, so the retry must wait for the same refusal.
            return;
        }
        let is_abandoned = members.voters == target.voters && !members.next.is_empty();
        let is_free = (members.is_settled() || is_abandoned) && after == self.members_at().0;
        if !is_free || !self.may_append_members() || target.voters.is_empty() {
            return refuse(fx);
        }
        let learning = members.learning(&target);
        let next = if is_abandoned {
            target
        } else if learning.learners().next().is_some() {
            learning
        } else {
            learning.joint()
        };
        self.append_members(config, next, fx);
    }

    /// Whether this leader has abandoned the change to `target`, and has not committed that decision yet.
    fn owes_refusal_of(&self, target: &Members) -> bool {
        let is_owed = matches!(&self.role, Role::Leader(leader) if leader.owes_refusal);
        is_owed && self.members.committed().settled() == *target
    }

    /// Whether this node is a leader that may append a configuration. The previous configuration must be committed, and
    /// no leadership transfer may be in progress. An entry of the leader's own term must be committed too, because
    /// until then the leader does not know what earlier leaders have committed.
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
        self.arm_learners_timer(config, fx);
    }

    /// Takes the next step of a membership change, if the previous step is complete.
    pub(crate) fn advance_membership_change(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let members = self.members();
        if members.is_settled() || !self.may_append_members() {
            return;
        }
        let next = if !members.is_joint() {
            if !self.have_learners_caught_up(config) {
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

    /// Whether every learner has stored the latest configuration, and is at most `config.window_entries` entries behind
    /// the leader.
    fn have_learners_caught_up(&self, config: &Config<S>) -> bool {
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

    /// Restarts [`Timer::Learners`] once every learner has replied. If any reply restarted it, one running learner would
    /// make the leader wait for ever for another one that is down.
    pub(crate) fn on_learner_reply(
        &mut self,
        config: &Config<S>,
        learner: NodeId,
        fx: &mut Effects<Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let replied = &mut leader.replied_learners;
        if let Err(slot) = replied.binary_search(&learner) {
            replied.insert(slot, learner);
        }
        let members = &self.members.latest().1;
        if members.learners().all(|learner| replied.contains(&learner)) {
            self.arm_learners_timer(config, fx);
        }
    }

    /// Restarts the timeout after which the leader abandons a membership change.
    pub(crate) fn arm_learners_timer(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.replied_learners.clear();
        if !self.members().next.is_empty() {
            let timeout = config
                .election_ticks
                .end()
                .saturating_mul(LEARNER_ELECTION_TIMEOUTS);
            fx.arm(Timer::Learners, timeout..=timeout);
        }
    }

    /// Abandons the membership change, because a learner has not replied in time.
    pub(crate) fn on_learners_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let members = self.members();
        if members.next.is_empty() {
            return;
        }
        if !self.may_append_members() {
            return self.arm_learners_timer(config, fx);
        }
        let voters = members.voters.iter().copied();
        let old = Members::new(voters, members.context.clone());
        if let Role::Leader(leader) = &mut self.role {
            leader.owes_refusal = true;
        }
        self.append_members(config, old, fx);
    }

    /// Refuses the change that this leader has abandoned, if that decision is committed now. The refusal must precede the
    /// [`Output::Members`] of the commit, which would otherwise look like the successful end of the change.
    pub(crate) fn refuse_abandoned_change(&mut self, fx: &mut Effects<Self>) {
        let (_, is_committed) = self.members_at();
        if let Role::Leader(leader) = &mut self.role
            && is_committed
            && std::mem::take(&mut leader.owes_refusal)
        {
            refuse(fx);
        }
    }
}

fn refuse<S: StateMachine>(fx: &mut Effects<Raft<S>>) {
    fx.output(Output::Refused {
        request: Request::ChangeMembers,
        refusal: Refusal::Busy,
    });
}
