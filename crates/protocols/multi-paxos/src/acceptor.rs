//! The acceptor: promises in phase 1 and votes in phase 2.
//!
//! Every answer is sent with [`Effects::send`], so it leaves only after the promise or vote that it reports is durable.

use crate::slots::page;
use crate::{Accept, Accepted, Ballot, Message, MultiPaxos, Promise, Record, Run};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::{Config, Index, StateMachine, batch};

impl<S: StateMachine> MultiPaxos<S> {
    /// Rejects a request of a lower ballot than the promised one, and returns whether it did.
    pub(crate) fn rejects(&self, from: NodeId, ballot: Ballot, fx: &mut Effects<Self>) -> bool {
        let promised = self.promised;
        if ballot < promised {
            fx.send(from, Message::Rejected { promised });
        }
        ballot < promised
    }

    /// Whether this member has recently heard from another leader than `candidate`.
    fn has_other_leader(&self, candidate: NodeId) -> bool {
        self.leader.is_some_and(|leader| leader != candidate)
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        ballot: Ballot,
        chosen: Index,
        fx: &mut Effects<Self>,
    ) {
        if !self.rejects(from, ballot, fx)
            && !self.has_other_leader(from)
            && self.is_close_to(config, chosen)
        {
            fx.send(from, Message::PreVoted { ballot });
        }
    }

    /// Whether the chosen values after `chosen` fit into one message. A candidate that lacks more could lead safely, but
    /// it would serve later than the member with the longest chosen prefix, which always passes this test.
    fn is_close_to(&self, config: &Config<S>, chosen: Index) -> bool {
        let lacking = self.chosen.0.saturating_sub(chosen.0) as usize;
        let sizes = self.slots.contiguous(chosen);
        let sizes = sizes.map(|vote| batch::payload_bytes::<S>(&vote.value));
        batch::take_by(config, sizes, lacking, |size| *size).count() == lacking
    }

    pub(crate) fn on_prepare(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        ballot: Ballot,
        after: Index,
        fx: &mut Effects<Self>,
    ) {
        if self.rejects(from, ballot, fx) {
            return;
        }
        if (config.pre_vote || config.check_quorum) && self.has_other_leader(from) {
            return;
        }
        // The candidate would take the slots that the snapshot has replaced for gaps, and fill them with no-ops.
        if after < self.slots.base() {
            return;
        }
        // A late request of the current leader must not make this member forget that leader.
        let leader = self.leader.filter(|_| ballot == self.promised);
        self.follow(config, leader, fx);
        self.promise(ballot, fx);
        let votes = page(config, self.slots.after(after));
        let promise = Promise {
            ballot,
            after,
            has_more: votes.last().map_or(after, Run::last) < self.slots.last(),
            votes,
        };
        fx.send(from, Message::Promise(promise));
    }

    /// Votes for the proposals, whether or not this member has the slots before them.
    pub(crate) fn on_accept(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        accept: Accept<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        let Accept { mut run, round, .. } = accept;
        let (ballot, after, last) = (run.ballot, run.after, run.last());
        if self.rejects(from, ballot, fx) {
            return;
        }
        self.follow(config, Some(from), fx);
        self.promise(ballot, fx);
        // A slot that is known to be chosen needs no new vote: this ballot can only propose the same value there.
        let known = self.slots.end_of_run(ballot, after.max(self.chosen));
        run.take_front((known.min(last).0 - after.0) as usize);
        self.slots.insert(run.clone());
        let through = self.slots.end_of_run(ballot, self.chosen);
        self.learn(accept.chosen, through);
        if !run.values.is_empty() {
            let chosen = self.chosen;
            fx.persist_entries(run.after.0, Record::Accepted { run, chosen });
        }
        let accepted = Accepted {
            ballot,
            after,
            last,
            through,
            round,
        };
        fx.send(from, Message::Accepted(accepted));
        self.execute(fx);
    }
}
