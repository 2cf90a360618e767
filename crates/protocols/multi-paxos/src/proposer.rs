//! Phase 2 on the leader's side: from a command to a chosen slot, and reads.

use crate::leader::Source;
use crate::{Accepted, Message, MultiPaxos, Record, Role, Run, Timer};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::reads::PendingRead;
use quorate_replicated::{Command, Config, Output, Payload, Request, StateMachine, batch};

impl<S: StateMachine> MultiPaxos<S> {
    /// Queues a client's command until the end of the driver's turn, so that the commands of a turn share one sync.
    pub(crate) fn on_command(
        &mut self,
        config: &Config<S>,
        command: Command<S>,
        fx: &mut Effects<Self>,
    ) {
        let request = command.request();
        let refusal = match (request, &mut self.role) {
            // No member can serve these, so the client is not sent to the leader.
            (Request::HandOver | Request::ChangeMembers, _) => Some(Output::busy(request)),
            (Request::Read { id }, Role::Leader(leader)) => {
                let query = command.into_query();
                let read = PendingRead {
                    id,
                    query,
                    round: leader.round.saturating_add(1),
                    // An earlier leader may have acknowledged a write in any slot that phase 1 has found.
                    index: self.chosen.max(leader.recovered),
                };
                leader.reads.queue(config, read)
            }
            (_, Role::Leader(leader)) => {
                let payload = command.into_payload(config);
                let is_queued = payload.is_some_and(|one| leader.queue.offer(config, one));
                (!is_queued).then(|| Output::busy(request))
            }
            _ => Some(Output::not_leader(request, self.leader)),
        };
        match refusal {
            Some(refusal) => fx.output_up_to(0, refusal),
            None => fx.arm(Timer::Propose, 0..=0),
        }
    }

    /// Assigns slots to what is waiting, and sends it. If `announce` is set, every member gets at least a heartbeat.
    pub(crate) fn on_propose(
        &mut self,
        config: &Config<S>,
        mut announce: bool,
        fx: &mut Effects<Self>,
    ) {
        let values = self.next_values(config);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.reads.needs_round_after(leader.round) {
            announce = true;
            leader.round += 1;
            let round = leader.round;
            leader
                .of(config.id)
                .into_iter()
                .for_each(|own| own.round = round);
        }
        if !values.is_empty() {
            let run = Run::new(self.promised, leader.proposed, values);
            leader.proposed = run.last();
            let own = Accepted {
                ballot: run.ballot,
                after: run.after,
                last: run.last(),
                through: run.last(),
                round: 0,
            };
            self.slots.insert(run.clone());
            let chosen = self.chosen;
            fx.persist_entries(run.after.0, Record::Accepted { run, chosen });
            // The leader's own vote counts when this message arrives, which is after the sync.
            fx.send(config.id, Message::Accepted(own));
        }
        if leader.can_propose(config, self.chosen) {
            fx.arm(Timer::Propose, 0..=0);
        }
        for peer in config.peers() {
            self.send_proposals(config, peer, announce, fx);
        }
        self.answer_reads(fx);
    }

    /// The values of the next slots. New commands get slots only after those that phase 1 has found.
    fn next_values(&mut self, config: &Config<S>) -> Vec<Payload<S::Command>> {
        let Role::Leader(leader) = &mut self.role else {
            return Vec::new();
        };
        if !leader.can_propose(config, self.chosen) {
            return Vec::new();
        }
        if leader.proposed >= leader.recovered {
            return leader.queue.drain().collect();
        }
        let (mut values, mut bytes) = (Vec::new(), 0_usize);
        let last = leader.proposed.plus(config.batch_entries);
        let mut slot = leader.proposed;
        while slot < last.min(leader.recovered) && bytes <= config.batch_bytes {
            slot = slot.next();
            let reported = leader.found.pop_first();
            let votes = reported.iter().chain(self.slots.get(slot));
            // Only the value of the highest ballot can have been chosen. Without a vote none was, and a no-op lets the
            // members execute the later slots.
            let highest = votes.max_by_key(|vote| vote.ballot);
            let value = highest.map_or(Payload::Noop, |vote| vote.value.clone());
            bytes = bytes.saturating_add(batch::payload_bytes::<S>(&value));
            values.push(value);
        }
        values
    }

    /// Sends `peer` the new proposals that its window allows; if `announce` is set, at least a heartbeat.
    fn send_proposals(
        &mut self,
        config: &Config<S>,
        peer: NodeId,
        mut announce: bool,
        fx: &mut Effects<Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let source = Source {
            ballot: self.promised,
            slots: &self.slots,
            chosen: self.chosen,
            round: leader.round,
        };
        let proposed = leader.proposed;
        let Some(progress) = leader.of(peer) else {
            return;
        };
        // A proposal depends only on the ballot, which is already durable. Sending it before the sync lets the members
        // write to disk in parallel with the leader.
        while let Some(message) = progress.next_proposals(config, &source, proposed) {
            fx.send_before_sync(peer, message);
            announce = false;
        }
        if announce {
            let heartbeat = source.accept(config, progress.sent, progress.sent);
            fx.send_before_sync(peer, Message::Accept(heartbeat));
        }
    }

    /// Sends `peer` the slots of its first hole, or the snapshot that has replaced them.
    fn repair(&mut self, config: &Config<S>, peer: NodeId, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let source = Source {
            ballot: self.promised,
            slots: &self.slots,
            chosen: self.chosen,
            round: leader.round,
        };
        let Some(progress) = leader.of(peer) else {
            return;
        };
        if progress.has_hole() && progress.through < self.slots.base() {
            return self.send_snapshot(peer, fx);
        }
        progress.transfer = None;
        if progress.has_hole() && progress.repaired.is_none() {
            progress.repaired = Some(progress.through);
            let missing = source.accept(config, progress.through, progress.answered);
            fx.send_before_sync(peer, Message::Accept(missing));
        }
    }

    /// The answer to a heartbeat reveals lost proposals, and lets a lost repair be sent again.
    pub(crate) fn on_heartbeat_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.compare_disks(config);
        for progress in &mut leader.progress {
            progress.repaired = None;
            progress
                .transfer
                .iter_mut()
                .for_each(|one| one.on_heartbeat());
        }
        let progress = leader.progress.iter_mut();
        let receivers = progress.filter(|of| of.transfer.is_some());
        let receivers = receivers.map(|of| (of.member, &mut of.is_active));
        leader.silence.on_heartbeat(config, receivers);
        for peer in config.peers() {
            self.send_proposals(config, peer, true, fx);
        }
        Self::await_heartbeat(config, fx);
    }

    pub(crate) fn await_heartbeat(config: &Config<S>, fx: &mut Effects<Self>) {
        let ticks = config.heartbeat_ticks;
        fx.arm(Timer::Heartbeat, ticks..=ticks);
    }

    pub(crate) fn on_accepted(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        mut answer: Accepted,
        fx: &mut Effects<Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if answer.ballot != self.promised {
            return;
        }
        if answer.last > leader.proposed || answer.round > leader.round {
            return; // This leader has sent no such request.
        }
        // The member may know of chosen slots that this leader has not proposed again yet.
        answer.through = answer.through.min(leader.proposed);
        leader.silence.on_reply(from);
        if from == config.id {
            leader.race.on_own_sync(answer.through);
        }
        if let Some(progress) = leader.of(from) {
            progress.record::<S>(answer, &self.slots);
        }
        self.chosen = leader.chosen_after(self.chosen);
        if leader.can_propose(config, self.chosen) {
            fx.arm(Timer::Propose, 0..=0);
        }
        self.execute(fx);
        self.answer_reads(fx);
        if from != config.id {
            self.repair(config, from, fx);
            self.send_proposals(config, from, false, fx);
        }
    }

    /// Answers the reads whose round a majority has confirmed and whose slot is executed.
    pub(crate) fn answer_reads(&mut self, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && !leader.reads.is_empty()
        {
            let confirmed = leader.of_majority(|of| of.round);
            let (reads, state) = (&mut leader.reads, &self.replicated.state);
            reads.answer(confirmed, self.executed, state, Timer::Execute, fx);
        }
    }
}
