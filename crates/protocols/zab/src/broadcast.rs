//! Phase 3, broadcast: from a client's command to its delivery on every member.
//!
//! Commands are queued until [`Timer::Propose`] fires at the end of the driver's turn. They then become one record, and one
//! proposal for each follower. Proposals are pipelined up to a window, and carry the commit index.
//!
//! A member sends acknowledgements only after it has made the leader's epoch its current epoch. A majority of them
//! therefore also commits the transactions of earlier epochs, and a new leader needs no no-op transaction as in Raft.

use crate::{
    Command, Config, Epoch, Learner, Message, Output, Phase, Role, Stage, StateMachine, Timer, Zab,
    Zxid,
};
use quorate_machine::{Effects, NodeId, Work};
use quorate_replicated::reads::PendingRead;
use quorate_replicated::{Consensus, Entry, Index, Log, Request, batch};

impl<S: StateMachine> Zab<S> {
    /// Queues a client's write, read or opening of a session.
    pub(crate) fn on_request(
        &mut self,
        config: &Config<S>,
        command: Command<S>,
        fx: &mut Effects<Self>,
    ) {
        let (request, known) = (command.request(), self.leader());
        let leader = match &mut self.role {
            Role::Leading(leader) if leader.phase == Phase::Broadcast => leader,
            _ => return fx.output_up_to(0, Output::not_leader(request, known)),
        };
        let refusal = if let Request::Read { id } = request {
            let query = command.into_query();
            let read = PendingRead {
                id,
                query,
                round: leader.round.saturating_add(1),
                index: self.commit.max(leader.initial.index),
            };
            leader.reads.queue(config, read)
        } else {
            let payload = command.into_payload(config);
            let is_queued = payload.is_some_and(|payload| leader.proposals.offer(config, payload));
            (!is_queued).then(|| Output::busy(request))
        };
        match refusal {
            Some(refusal) => fx.output_up_to(0, refusal),
            None => fx.arm(Timer::Propose, 0..=0),
        }
    }

    /// Proposes the queued commands, and begins a round for the queued reads.
    pub(crate) fn propose(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        self.advance_commit(fx);
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let is_new_round = leader.reads.needs_round_after(leader.round);
        if is_new_round {
            leader.round = leader.round.saturating_add(1);
        }
        // Primary integrity: the leader delivers its whole initial history before it proposes.
        if self.commit >= leader.initial.index && !leader.proposals.is_empty() {
            let term = self.epochs.accepted;
            let entries = leader.proposals.drain();
            let entries = entries.map(|payload| Entry { term, payload }).collect();
            self.append(self.log.last().index, entries, fx);
            // The leader receives its own acknowledgement once the record is durable, and only then counts itself.
            self.acknowledge(config.id, 0, fx);
        }
        for peer in config.peers() {
            self.stream(config, peer, is_new_round, fx);
        }
        self.answer_reads(config, fx);
    }

    pub(crate) fn on_heartbeat_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        leader.on_heartbeat(config, self.log.last().index);
        for peer in config.peers() {
            let learner = self.leading().and_then(|leader| leader.learner(peer));
            let stage = learner.map(|of| of.stage);
            if self.is_established() && matches!(stage, Some(Stage::Streaming { .. })) {
                self.stream(config, peer, true, fx);
            } else {
                self.announce_epoch(peer, fx);
            }
        }
        let ticks = config.heartbeat_ticks;
        fx.arm(Timer::Heartbeat, ticks..=ticks);
    }

    /// Sends new transactions to a synchronized follower, up to the flow control window. With `must_send`, an empty
    /// proposal is sent if there are no transactions to send.
    fn stream(
        &mut self,
        config: &Config<S>,
        peer: NodeId,
        mut must_send: bool,
        fx: &mut Effects<Self>,
    ) {
        let (round, learner) = match &mut self.role {
            Role::Leading(leader) if leader.phase == Phase::Broadcast => {
                (leader.round, leader.learner_mut(peer))
            }
            _ => return,
        };
        let Some(Learner {
            stage: stage @ Stage::Streaming { .. },
            matched: Some(matched),
            ..
        }) = learner
        else {
            return;
        };
        let (base, last) = (self.log.base().index, self.log.last().index);
        let sent = match stage {
            Stage::Streaming { sent } if *sent >= base => sent,
            _ => {
                // The next transaction has been compacted. The follower's report will start a SNAP.
                *stage = Stage::Unknown;
                return self.announce_epoch(peer, fx);
            }
        };
        if *sent == last && !must_send {
            return;
        }
        let from = base.max(*matched);
        let in_flight = self.log.after(from).take((sent.0 - from.0) as usize);
        let mut bytes = batch::size_bytes::<S>(in_flight);
        // The limit is checked before a batch is added, so it leaves room for one more batch.
        let bytes_max = config.batch_bytes.saturating_mul(batch::WINDOW_BATCHES - 1);
        loop {
            let in_flight = (sent.0 - matched.0) as usize;
            let room = match bytes > bytes_max {
                true => 0,
                false => config.window_entries.saturating_sub(in_flight),
            };
            let entries = batch::take(config, self.log.after(*sent), room);
            if entries.is_empty() && !must_send {
                return;
            }
            must_send = false;
            let prev = self.log.position(*sent);
            *sent = sent.plus(entries.len());
            bytes = bytes.saturating_add(batch::size_bytes::<S>(&entries));
            let message = Message::Propose {
                epoch: self.epochs.accepted,
                prev,
                entries,
                commit: self.commit,
                round,
            };
            // A leader never resumes its epoch after a crash, so followers may sync while its own disk still does.
            fx.send_before_sync(peer, message);
        }
    }

    pub(crate) fn on_propose(
        &mut self,
        leader: NodeId,
        prev: Zxid,
        mut entries: Vec<Entry<S::Command>>,
        commit: Index,
        round: u64,
        fx: &mut Effects<Self>,
    ) {
        if !self.is_synchronized() || !self.log.contains(prev) {
            return self.report(leader, fx);
        }
        if !Log::accepts(prev, &entries, self.epochs.accepted) {
            return;
        }
        let known = self.log.matching(prev, &entries);
        if known < entries.len() {
            let after = prev.index.plus(known);
            if after != self.log.last().index {
                return; // Ignore a proposal that conflicts with the log. A correct leader never sends one.
            }
            entries.drain(..known);
            self.append(after, entries, fx);
        }
        if let Role::Following { is_up_to_date, .. } = &mut self.role {
            *is_up_to_date = true;
        }
        self.acknowledge(leader, round, fx);
        self.deliver(commit, fx);
    }

    /// Acknowledges the whole history and the epoch, once both are durable.
    pub(crate) fn acknowledge(&self, leader: NodeId, round: u64, fx: &mut Effects<Self>) {
        let message = Message::Ack {
            epoch: self.epochs.accepted,
            matched: self.log.last().index,
            round,
        };
        fx.send(leader, message);
    }

    pub(crate) fn on_ack(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        epoch: Epoch,
        matched: Index,
        round: u64,
        fx: &mut Effects<Self>,
    ) {
        let (base, last) = (self.log.base().index, self.log.last().index);
        let is_possible = self.leading().is_some_and(|leader| {
            let history = leader.initial.index..=last;
            leader.phase != Phase::Discovery && history.contains(&matched) && round <= leader.round
        });
        let Some(learner) = self.answered(config, from, epoch).filter(|_| is_possible) else {
            return;
        };
        let matched = matched.max(learner.matched.unwrap_or_default());
        (learner.matched, learner.round) = (Some(matched), round.max(learner.round));
        let mut has_joined = false;
        if let Stage::Streaming { sent } = &mut learner.stage {
            *sent = matched.max(*sent);
        } else if matched >= base && from != config.id {
            learner.stage = Stage::Streaming { sent: matched };
            has_joined = true;
        }
        if from == config.id
            && let Role::Leading(leader) = &mut self.role
        {
            leader.race.on_own_sync(matched);
        }
        let was_established = self.is_established();
        self.advance_commit(fx);
        if was_established {
            self.stream(config, from, has_joined, fx);
        } else {
            for peer in config.peers() {
                self.stream(config, peer, true, fx);
            }
        }
        self.answer_reads(config, fx);
    }

    /// Commits the transactions that a majority has acknowledged. The first majority also establishes the leader.
    fn advance_commit(&mut self, fx: &mut Effects<Self>) {
        if let Role::Leading(leader) = &mut self.role
            && let Some(durable) = leader.reached(|of| of.matched)
        {
            leader.phase = Phase::Broadcast;
            self.deliver(durable, fx);
            if self.commit < durable {
                fx.arm(Timer::Propose, 0..=0);
            }
        }
    }

    /// Continues with the committed transactions that an earlier step had no time for.
    pub(crate) fn deliver_postponed(&mut self, fx: &mut Effects<Self>) {
        if let Some(commit) = self.postponed.take() {
            self.deliver(commit, fx);
        }
    }

    /// Applies committed transactions in order, a bounded number in each step.
    fn deliver(&mut self, commit: Index, fx: &mut Effects<Self>) {
        let last = self.log.last().index;
        let commit = commit.min(self.commit.plus(batch::APPLIED_MAX)).min(last);
        while self.commit < commit
            && let Some(entry) = self.log.get(self.commit.next())
        {
            if !fx.has_time_for(Work::Command) {
                self.postponed = self.postponed.max(Some(commit));
                return fx.arm(Timer::Propose, 0..=0);
            }
            self.commit = self.commit.next();
            if let Some(output) = self.replicated.execute(self.commit, &entry.payload) {
                fx.output_up_to(self.commit.0, output);
            }
        }
    }

    /// Answers the reads whose round a majority has acknowledged. The acknowledgements prove that no later leader had
    /// completed discovery when the read arrived.
    fn answer_reads(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if let Role::Leading(leader) = &mut self.role
            && !leader.reads.is_empty()
        {
            let confirmed = leader.reached(|of| match of.member == config.id {
                true => leader.round,
                false => of.round,
            });
            let (reads, state) = (&mut leader.reads, &self.replicated.state);
            reads.answer(confirmed, self.commit, state, Timer::Propose, fx);
        }
    }
}
