//! Leadership transfer (dissertation, section 3.10).
//!
//! A leader that is to stop need not leave the others to wait for an election timeout. The leader picks a follower that
//! is up to date, appends the queued commands, and holds later commands back. Once the follower's disk has the whole
//! log, the leader releases everybody ([`Message::HandOver`]): the successor stands at once, and the others, the leader
//! included, may vote for it although they have just heard their leader. That takes two syncs and two round trips.
//! Commands that were held back are refused then, with the successor's name.
//!
//! If nobody has taken over within an election timeout ([`Timer::HandOver`]), the leader goes on with what it has held
//! back. Nothing of this outlives its leadership: a leader that is elected again knows nothing of it.

use crate::{
    Config, Flow, Message, Output, Progress, Promise, Raft, Refusal, Request, Role, StateMachine,
    Term, Timer,
};
use quorate_machine::{Effects, NodeId};
use std::cmp::Reverse;

impl<S: StateMachine> Raft<S> {
    /// See [`Command::HandOver`](crate::Command::HandOver).
    pub(crate) fn on_hand_over(
        &mut self,
        config: &Config<S>,
        to: Option<NodeId>,
        fx: &mut Effects<Self>,
    ) {
        match self.successor(config, to) {
            Some(successor) => self.hand_over(config, successor, fx),
            None => refuse(fx),
        }
    }

    /// A follower that can lead, `to` if it is named.
    pub(crate) fn successor(&self, config: &Config<S>, to: Option<NodeId>) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let voters = &self.members().voters;
        // One that lacks much would make clients wait.
        let in_step = leader.progress.iter().filter(|of| {
            of.member != config.id
                && of.flow == Flow::Stream
                && to.is_none_or(|to| to == of.member)
                && voters.contains(&of.member)
        });
        let rank = |of: &&Progress| (of.active, of.matched, Reverse(of.member));
        in_step.max_by_key(rank).map(|of| of.member)
    }

    pub(crate) fn hand_over(
        &mut self,
        config: &Config<S>,
        successor: NodeId,
        fx: &mut Effects<Self>,
    ) {
        self.on_replicate(config, fx);
        fx.disarm(Timer::Replicate);
        if let Role::Leader(leader) = &mut self.role {
            leader.successor = Some(successor);
        }
        let timeout = *config.election_ticks.end();
        fx.arm(Timer::HandOver, timeout..=timeout);
        self.release(config, fx);
    }

    /// Releases everybody if the successor has the whole log.
    pub(crate) fn release(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(to) = leader.successor else {
            return;
        };
        if leader.of(to).is_some_and(|of| of.matched >= last) {
            let peers = leader.peers(config.id);
            self.end_lease(config, fx);
            for peer in peers {
                let term = self.term;
                fx.send_before_sync(peer, Message::HandOver { term, to });
            }
        }
    }

    /// The leader does not hold this node to its word any more.
    pub(crate) fn on_released(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        to: NodeId,
        fx: &mut Effects<Self>,
    ) {
        if term == self.term && self.promise == Some(Promise::To(from)) {
            self.promise = None;
            fx.disarm(Timer::Promise);
        }
        if term != self.term || self.leader != Some(from) || self.is_leader() {
            return; // of an earlier term, or said before
        }
        self.leader = None;
        if to == config.id {
            self.stand(config, fx);
        } else {
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
    }

    /// The leader has waited long enough for its successor, and goes on.
    pub(crate) fn on_hand_over_timeout(&mut self, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && leader.successor.take().is_some()
        {
            if !leader.proposals.is_empty() {
                fx.arm(Timer::Replicate, 0..=0);
            }
            refuse(fx);
        }
    }
}

fn refuse<S: StateMachine>(fx: &mut Effects<Raft<S>>) {
    fx.output(Output::Refused {
        request: Request::HandOver,
        refusal: Refusal::Busy,
    });
}
