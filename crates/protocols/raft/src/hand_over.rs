//! Leadership transfer, called *hand-over* in the code (dissertation, section 3.10).
//!
//! A transfer lets a leader stop without making the group wait for an election timeout. The leader chooses an
//! up-to-date follower as its successor, and appends the queued commands. Commands that arrive later stay in the queue.
//! Once the successor has stored the whole log, the leader sends [`Message::HandOver`] to all followers. The successor
//! starts an election at once. The other followers forget their leader, so they can vote at once. The leader may vote
//! for its successor too. The transfer takes two syncs and two round trips. The old leader then refuses the commands in
//! its queue, and names the successor in the refusal.
//!
//! If no other node takes over within an election timeout ([`Timer::HandOver`]), the leader abandons the transfer and
//! appends its queued commands. Stepping down also ends the transfer, and a later re-election does not resume it.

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

    /// Chooses the follower that should take over the leadership. Only voters to which the leader is streaming
    /// entries qualify. Followers that have replied since the last quorum check come first, and the highest matchIndex
    /// breaks a tie. If `to` is given, only that node is considered.
    pub(crate) fn successor(&self, config: &Config<S>, to: Option<NodeId>) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let voters = &self.members().voters;
        // Consider only followers that are receiving pipelined entries (`Flow::Stream`). Any other follower may be far
        // behind, and clients would have to wait while it catches up.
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
        self.send_hand_over_if_ready(config, fx);
    }

    /// If the successor has stored the whole log, ends the leader's lease and sends [`Message::HandOver`] to all
    /// followers.
    pub(crate) fn send_hand_over_if_ready(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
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

    /// Handles [`Message::HandOver`]: the node forgets its leader and its lease promise. The successor also starts an
    /// election.
    pub(crate) fn on_hand_over_message(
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
            // The message is from another term, or is a duplicate.
            return;
        }
        self.leader = None;
        if to == config.id {
            self.become_candidate(config, fx);
        } else {
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
    }

    /// Abandons a leadership transfer that has timed out, and resumes appending commands.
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
