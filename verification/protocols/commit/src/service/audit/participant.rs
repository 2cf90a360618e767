//! The audit of a node as a participant: its votes, its instructions to the resource, and its inquiries.

use super::{Checked, Step};
use crate::service::plan::Share;
use crate::service::properties::{
    ACCESSORS, ENDS, INQUIRIES, INSTRUCTIONS, KEEPS, NO_WAITING, OWN_WORK, REPORTS, TIMEOUTS, VOTES,
};
use quorate_commit::{
    Command, Decision, Durable, Message, Mode, Output, Part, Phase, Record, Timer, TxnId, Vote,
    external,
};
use quorate_machine::{Event, NodeId, Promise};
use quorate_paxos as paxos;
use std::collections::{BTreeMap, BTreeSet};

const COMMITTED: Phase = Phase::Decided {
    decision: Decision::Commit,
    done: true,
};

/// The expected state of a participant, derived from its disk and from the events since its start.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct ParticipantAudit {
    joined: BTreeMap<TxnId, Part>,
    /// For each coordinator, the latest transaction in a `Voted` or `Refused` record.
    marks: BTreeMap<NodeId, TxnId>,
    /// The latest abort that waits for the disk, until a barrier follows it or the resource confirms it.
    aborting: Option<TxnId>,
    /// The abort whose barrier was sent last, until the barrier arrives.
    barrier: Option<TxnId>,
    /// The prepare requests that wait for a barrier, each with that barrier.
    held: BTreeMap<TxnId, (TxnId, Share)>,
    /// The prepare requests that the resource has not answered.
    awaited: BTreeSet<TxnId>,
    /// The inherited transactions, each with the decision that the resource has received.
    inherited: BTreeMap<TxnId, Option<Decision>>,
}

fn instruction(txn: TxnId, decision: Decision) -> Output<Share> {
    match decision {
        Decision::Commit => Output::Commit { txn },
        Decision::Abort => Output::Abort { txn },
    }
}

fn decided(decision: Decision) -> Phase {
    let done = false;
    Phase::Decided { decision, done }
}

/// The other participants that are still members, and have not reported the same phase as this node.
fn lagging(step: &Step<'_>, part: &Part) -> impl Iterator<Item = NodeId> {
    let participants = part.participants.iter().copied();
    participants
        .filter(|id| *id != step.config.id && step.is_member(*id) && !part.as_far.contains(id))
}

fn is_orphaned(step: &Step<'_>, txn: TxnId, part: &Part) -> bool {
    part.mode == Mode::Blocking && !step.is_member(txn.coordinator)
}

fn require_inquiries(
    step: &Step<'_>,
    txn: TxnId,
    mut nodes: impl Iterator<Item = NodeId>,
) -> Checked {
    let is_sent = nodes.all(|node| step.sends(node, &Message::Inquire { txn }));
    step.require(is_sent, INQUIRIES, "ask all that may know the decision")
}

impl ParticipantAudit {
    pub(super) fn new(durable: &Durable) -> Self {
        let joined = durable.votes.iter().map(|(txn, joined)| {
            let part = Part {
                mode: joined.mode,
                participants: joined.participants.clone(),
                phase: joined.decision.map_or(Phase::Uncertain, decided),
                as_far: BTreeSet::new(),
            };
            (*txn, part)
        });
        ParticipantAudit {
            joined: joined.collect(),
            marks: durable.latest.clone(),
            aborting: None,
            barrier: None,
            held: BTreeMap::new(),
            awaited: BTreeSet::new(),
            inherited: BTreeMap::new(),
        }
    }

    /// The participants of a transaction in which this node takes part.
    pub(super) fn participants(&self, txn: TxnId) -> Option<&[NodeId]> {
        self.joined.get(&txn).map(|part| &part.participants[..])
    }

    /// Whether the node takes part in `txn`, or has inherited it.
    pub(super) fn has(&self, txn: TxnId) -> bool {
        self.joined.contains_key(&txn) || self.inherited.contains_key(&txn)
    }

    pub(super) fn check(&mut self, step: &Step<'_>) -> Checked {
        for record in step.fx.records() {
            if let Record::Voted { txn, .. } | Record::Refused(txn) = *record {
                let mark = self.marks.entry(txn.coordinator).or_insert(txn);
                *mark = txn.max(*mark);
            }
        }
        // The decisions that the resource must receive in this step.
        let mut due = Vec::new();
        match step.event {
            None => self.start(step, &mut due)?,
            Some(Event::Command(command)) => self.command(step, command, &mut due)?,
            Some(Event::Receive { from, message }) => {
                self.receive(step, *from, message, &mut due)?;
            }
            Some(&Event::Timeout(Timer::Waiting(txn))) => self.time_out(step, txn, &mut due)?,
            Some(Event::Timeout(_)) => {}
        }
        self.check_instructions(step, &due)?;
        self.check_forgotten(step)?;
        self.check_reports(step)?;
        if step.event.is_some() {
            self.check_timers(step)?;
        }
        self.check_accessors(step)
    }

    fn phase(&self, txn: TxnId) -> Option<Phase> {
        self.joined.get(&txn).map(|part| part.phase)
    }

    fn is_settled(&self, txn: TxnId) -> bool {
        self.marks.get(&txn.coordinator) >= Some(&txn)
    }

    /// Whether the node waits for the decision on a transaction that its resource has prepared.
    fn is_undecided(&self, txn: TxnId) -> bool {
        self.phase(txn) == Some(Phase::Uncertain) || self.inherited.get(&txn) == Some(&None)
    }

    /// Whether `txn` is inherited or orphaned, and its decision is unknown.
    fn is_unresolved(&self, step: &Step<'_>, txn: TxnId) -> bool {
        let part = self.joined.get(&txn);
        step.outlives_member
            && self.is_undecided(txn)
            && part.is_none_or(|part| is_orphaned(step, txn, part))
    }

    fn start(&self, step: &Step<'_>, due: &mut Vec<(TxnId, Decision)>) -> Checked {
        for (&txn, part) in &self.joined {
            if let Phase::Decided { decision, .. } = part.phase {
                due.push((txn, decision));
            } else if self.is_unresolved(step, txn) {
                require_inquiries(step, txn, lagging(step, part))?;
            }
        }
        let is_early = step.messages().any(|(_, message)| {
            matches!(message, Message::Inquire { txn } if !self.is_unresolved(step, *txn))
        });
        step.require(!is_early, INQUIRIES, "wait for a timeout before it asks")?;
        self.check_timers(step)
    }

    fn command(
        &mut self,
        step: &Step<'_>,
        command: &external::Command<Share>,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        match *command {
            external::Command::Commit(Command::Prepared { txn, vote }) => {
                self.vote(step, txn, vote, due)
            }
            external::Command::Commit(Command::Done { txn }) => self.confirm(step, txn),
            external::Command::Resolve { txn, decision } if self.is_unresolved(step, txn) => {
                due.push((txn, decision));
                Ok(())
            }
            external::Command::Resolve { .. } => {
                step.require(step.fx.is_empty(), INSTRUCTIONS, "ignore the command")
            }
            _ => Ok(()),
        }
    }

    fn vote(
        &mut self,
        step: &Step<'_>,
        txn: TxnId,
        vote: Vote,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        let is_awaited = self.awaited.remove(&txn);
        self.held.remove(&txn);
        match (self.phase(txn), vote) {
            (Some(Phase::Preparing), _) => {
                let part = self.joined.remove(&txn).filter(|_| vote == Vote::Yes);
                let phase = Phase::Uncertain;
                self.joined
                    .extend(part.map(|part| (txn, Part { phase, ..part })));
                let is_sent = step.sends(txn.coordinator, &Message::Voted { txn, vote });
                step.require(is_sent, VOTES, "send the vote to the coordinator")
            }
            (Some(Phase::Decided { decision, .. }), _) => {
                due.push((txn, decision));
                Ok(())
            }
            (Some(Phase::Uncertain), _) | (None, Vote::No) => {
                step.require(step.fx.is_empty(), VOTES, "ignore the vote")
            }
            (None, Vote::Yes) if is_awaited || !step.outlives_member => {
                self.require_refusal(step, txn, due)
            }
            (None, Vote::Yes) => {
                step.require(self.is_settled(txn), VOTES, "log a refusal")?;
                self.inherited.entry(txn).or_default();
                self.retry_inherited(step, txn, due)
            }
        }
    }

    /// Checks that the node durably refuses `txn` before its resource undoes the work.
    fn require_refusal(
        &self,
        step: &Step<'_>,
        txn: TxnId,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        due.push((txn, Decision::Abort));
        let is_logged = self.is_settled(txn) && !step.outputs_at_once(Output::Abort { txn });
        step.require(is_logged, VOTES, "log a refusal before it aborts")
    }

    fn retry_inherited(
        &self,
        step: &Step<'_>,
        txn: TxnId,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        if let Some(decision) = self.inherited[&txn].or(step.agreed(txn)) {
            due.push((txn, decision));
            return Ok(());
        }
        let proposes = step
            .messages()
            .any(|(_, sent)| matches!(sent, Message::Consensus(_)));
        let is_early = proposes && step.is_member(txn.coordinator);
        step.require(
            !is_early,
            INQUIRIES,
            "leave the decision to the coordinator",
        )?;
        let members = step.config.members.iter().copied();
        let asked = members.filter(|id| *id != step.config.id || *id == txn.coordinator);
        require_inquiries(step, txn, asked)
    }

    fn confirm(&mut self, step: &Step<'_>, txn: TxnId) -> Checked {
        self.aborting.take_if(|latest| *latest == txn);
        if matches!(self.inherited.get(&txn), Some(Some(_))) {
            self.inherited.remove(&txn);
        }
        let phase = self.joined.get_mut(&txn).map(|part| &mut part.phase);
        let Some(Phase::Decided { decision, done }) = phase else {
            return Ok(());
        };
        *done = true;
        let is_finished = match decision {
            Decision::Commit => step.sends(txn.coordinator, &Message::Acknowledged { txn }),
            Decision::Abort => step.fx.records() == [Record::Forgotten(txn)],
        };
        step.require(is_finished, ENDS, "acknowledge a commit or forget an abort")
    }

    fn receive(
        &mut self,
        step: &Step<'_>,
        from: NodeId,
        message: &Message<Share>,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        let (txn, phase) = (message.txn(), self.phase(message.txn()));
        let learned = match *message {
            Message::Prepare { .. } => return self.prepare(step, message),
            Message::Inquire { .. } if txn.coordinator != step.config.id => {
                return self.answer(step, from, txn, due);
            }
            Message::Answered { .. } if from == step.config.id => return self.pass_held(step, txn),
            Message::Release { below } => return self.release(step, below, due),
            Message::Forget { .. } if phase == Some(COMMITTED) => {
                let is_dropped = step.fx.records() == [Record::Forgotten(txn)];
                return step.require(is_dropped, ENDS, "forget the commit");
            }
            Message::Decided { decision, .. } => Some(decision),
            // A participant also answers "abort" for a commit that it has forgotten, and a successor cannot exclude that.
            Message::Answered { decision, .. } => match self.participants(txn) {
                Some(participants) => participants.contains(&from).then_some(decision),
                None => (decision == Decision::Commit).then_some(decision),
            },
            Message::Consensus(paxos::Message::Released { .. })
                if phase == Some(Phase::Uncertain) =>
            {
                Some(Decision::Abort)
            }
            Message::Consensus(_) => step.agreed(txn),
            _ => None,
        };
        let is_peer_as_far = matches!(
            (message, phase),
            (Message::Answered { .. }, Some(Phase::Decided { .. }))
                | (
                    Message::Voted {
                        vote: Vote::Yes,
                        ..
                    },
                    Some(Phase::Uncertain)
                )
        );
        if is_peer_as_far
            && !step.is_member(txn.coordinator)
            && let Some(part) = self.joined.get_mut(&txn)
        {
            part.as_far.insert(from);
        }
        let is_news = self.is_undecided(txn)
            || (phase, learned) == (Some(Phase::Preparing), Some(Decision::Abort));
        due.extend(learned.filter(|_| is_news).map(|decision| (txn, decision)));
        Ok(())
    }

    fn prepare(&mut self, step: &Step<'_>, message: &Message<Share>) -> Checked {
        let &Message::Prepare {
            txn,
            mode,
            ref participants,
            work,
        } = message
        else {
            return Ok(());
        };
        if self.joined.contains_key(&txn) {
            return step.require(step.fx.is_empty(), VOTES, "ignore the duplicate");
        }
        if self.is_settled(txn) || self.joined.len() >= step.config.max_joined {
            let vote = Vote::No;
            let is_refused = step.sends(txn.coordinator, &Message::Voted { txn, vote })
                && step.promises().count() == 1;
            return step.require(is_refused, VOTES, "only vote no");
        }
        let part = Part {
            mode,
            participants: participants.clone(),
            phase: Phase::Preparing,
            as_far: BTreeSet::new(),
        };
        self.joined.insert(txn, part);
        self.awaited.insert(txn);
        if let Some(txn) = self.aborting.take() {
            self.barrier = Some(txn);
            let decision = Decision::Abort;
            let is_sent = step.sends(step.config.id, &Message::Answered { txn, decision })
                && step.fx.immediate().is_empty();
            step.require(is_sent, NO_WAITING, "send a barrier after the abort")?;
        }
        if let Some(barrier) = self.barrier {
            self.held.insert(txn, (barrier, work));
            let is_held = step.outputs().next().is_none();
            return step.require(is_held, NO_WAITING, "hold the work until the barrier");
        }
        let is_passed = step.only_outputs(&[Output::Prepare { txn, work }]);
        step.require(is_passed, OWN_WORK, "only pass the work to its resource")?;
        let is_prompt = step.outputs_at_once(Output::Prepare { txn, work });
        step.require(is_prompt, NO_WAITING, "pass the work at once")
    }

    fn pass_held(&mut self, step: &Step<'_>, barrier: TxnId) -> Checked {
        self.barrier.take_if(|latest| *latest == barrier);
        let freed = self.held.extract_if(.., |_, (own, _)| *own == barrier);
        let freed = Vec::from_iter(freed.map(|(txn, (_, work))| Output::Prepare { txn, work }));
        let is_passed = step.only_outputs(&freed) && step.fx.promises().next().is_none();
        step.require(
            is_passed,
            NO_WAITING,
            "pass the held work at once, in order",
        )
    }

    /// Notes the first abort of a joined transaction.
    fn abort(&mut self, step: &Step<'_>, txn: TxnId) {
        self.held.remove(&txn);
        self.aborting = Some(txn).filter(|_| !step.outlives_member);
    }

    fn answer(
        &mut self,
        step: &Step<'_>,
        from: NodeId,
        txn: TxnId,
        due: &mut Vec<(TxnId, Decision)>,
    ) -> Checked {
        let answered = |decision| Some(Message::Answered { txn, decision });
        let answer = match self.phase(txn) {
            Some(Phase::Decided { decision, .. }) => answered(decision),
            Some(Phase::Uncertain) => {
                let is_silent = step.is_member(txn.coordinator) || self.is_unresolved(step, txn);
                let vote = Vote::Yes;
                (!is_silent).then_some(Message::Voted { txn, vote })
            }
            Some(Phase::Preparing) => {
                self.joined.remove(&txn);
                self.abort(step, txn);
                self.require_refusal(step, txn, due)?;
                answered(Decision::Abort)
            }
            None => {
                step.require(self.is_settled(txn), VOTES, "log a refusal")?;
                answered(Decision::Abort)
            }
        };
        let is_right = step.messages().eq(answer.iter().map(|one| (from, one)));
        step.require(is_right, INQUIRIES, "answer with what it knows")
    }

    fn release(&self, step: &Step<'_>, below: TxnId, due: &mut Vec<(TxnId, Decision)>) -> Checked {
        let closed = self.joined.range(..below).filter(|(txn, part)| {
            txn.coordinator == below.coordinator && part.phase == Phase::Uncertain
        });
        due.extend(closed.map(|(txn, _)| (*txn, Decision::Abort)));
        let consensus = step.consensus(below.coordinator);
        let first = consensus.and_then(|paxos| paxos.state().instances.keys().next());
        let is_dropped = first.is_none_or(|first| *first >= below);
        step.require(is_dropped, ENDS, "drop the released state of Paxos")
    }

    fn time_out(&self, step: &Step<'_>, txn: TxnId, due: &mut Vec<(TxnId, Decision)>) -> Checked {
        if self.inherited.contains_key(&txn) {
            return self.retry_inherited(step, txn, due);
        }
        let Some(part) = self.joined.get(&txn) else {
            return Ok(());
        };
        let repeats = |message| {
            let is_sent = !step.is_member(txn.coordinator) || step.sends(txn.coordinator, &message);
            step.require(is_sent, INQUIRIES, "repeat its message to the coordinator")
        };
        match part.phase {
            Phase::Preparing => Ok(()),
            Phase::Uncertain => {
                let vote = Vote::Yes;
                repeats(Message::Voted { txn, vote })?;
                let others = lagging(step, part).filter(|id| *id != txn.coordinator);
                require_inquiries(step, txn, others.filter(|_| part.mode == Mode::Blocking))
            }
            COMMITTED => repeats(Message::Acknowledged { txn }),
            Phase::Decided { decision, .. } => {
                due.push((txn, decision));
                Ok(())
            }
        }
    }

    /// Whether the node may decide `txn` without a message that contains the decision.
    fn may_conclude(&self, step: &Step<'_>, txn: TxnId, decision: Decision) -> bool {
        let is_agreed = step.agreed(txn) == Some(decision);
        let Some(part) = self.joined.get(&txn) else {
            return is_agreed && self.is_undecided(txn);
        };
        let consensus = step.consensus(txn.coordinator);
        let is_concluded = match decision {
            Decision::Abort => consensus.is_some_and(|paxos| {
                let mut keys = paxos.state().instances.keys();
                let is_stored =
                    keys.any(|key| *key == txn || (*key > txn && key.number == u64::MAX));
                paxos.state().is_released(&txn)
                    || (is_stored && step.event.is_none() && is_orphaned(step, txn, part))
            }),
            Decision::Commit => {
                !step.outlives_member
                    && is_orphaned(step, txn, part)
                    && lagging(step, part).next().is_none()
                    // The report of a participant, or of the node itself, shows that the removal is durable.
                    && !part.as_far.is_empty()
            }
        };
        part.phase == Phase::Uncertain && (is_agreed || is_concluded)
    }

    fn check_instructions(&mut self, step: &Step<'_>, due: &[(TxnId, Decision)]) -> Checked {
        for &(txn, decision) in due {
            let is_given = step.outputs().any(|one| *one == instruction(txn, decision));
            step.require(is_given, INSTRUCTIONS, "pass the decision to its resource")?;
        }
        for output in step.outputs() {
            let (txn, decision) = match *output {
                Output::Commit { txn } => (txn, Decision::Commit),
                Output::Abort { txn } => (txn, Decision::Abort),
                _ => continue,
            };
            let is_known = due.contains(&(txn, decision)) || self.may_conclude(step, txn, decision);
            step.require(is_known, INSTRUCTIONS, "not give this instruction")?;
            let must_wait = decision == Decision::Abort && !step.outlives_member;
            if must_wait && matches!(self.phase(txn), Some(Phase::Preparing | Phase::Uncertain)) {
                self.abort(step, txn);
                step.require(self.is_settled(txn), VOTES, "log a refusal")?;
            }
            match self.joined.get_mut(&txn) {
                Some(part) if part.phase == Phase::Preparing => drop(self.joined.remove(&txn)),
                Some(part) if part.phase == Phase::Uncertain => {
                    part.phase = decided(decision);
                    part.as_far.clear();
                    let is_logged = step
                        .fx
                        .records()
                        .contains(&Record::Decided { txn, decision });
                    step.require(is_logged, KEEPS, "log the decision")?;
                }
                Some(_) => {}
                None => match self.inherited.get_mut(&txn) {
                    Some(known) => *known = Some(decision),
                    // This abort follows the node's own refusal, so it waits for the disk.
                    None => continue,
                },
            }
            let is_prompt = step.outputs_at_once(output.clone());
            match must_wait {
                true => {
                    step.require(!is_prompt, NO_WAITING, "pass the abort once it is durable")?
                }
                false => step.require(is_prompt, NO_WAITING, "pass the decision at once")?,
            }
        }
        Ok(())
    }

    fn check_forgotten(&mut self, step: &Step<'_>) -> Checked {
        for record in step.fx.records() {
            let &Record::Forgotten(txn) = record else {
                continue;
            };
            let has_room = self.joined.len() <= step.config.remembered;
            let may_forget = self
                .joined
                .remove(&txn)
                .is_some_and(|part| match part.phase {
                    COMMITTED if step.is_member(txn.coordinator) => {
                        matches!(step.received(), Some((_, Message::Forget { .. })))
                    }
                    COMMITTED => {
                        let is_kept =
                            step.outlives_member && is_orphaned(step, txn, &part) && has_room;
                        !is_kept && lagging(step, &part).next().is_none()
                    }
                    phase => matches!(phase, Phase::Decided { done: true, .. }),
                });
            step.require(may_forget, KEEPS, "keep the transaction")?;
        }
        Ok(())
    }

    fn check_reports(&self, step: &Step<'_>) -> Checked {
        let due = match step.timeout() {
            Some(Timer::Waiting(txn)) if self.is_unresolved(step, txn) => Some(txn),
            _ => None,
        };
        let reported = |promise: &Promise<_>| match promise {
            Promise::<super::Node>::Output(external::Output::Unresolved { txn }) => Some(*txn),
            _ => None,
        };
        // A report that waited for the disk could arrive after the decision.
        let is_right = step.fx.immediate().iter().filter_map(reported).eq(due)
            && step.fx.promises().find_map(reported).is_none();
        let expected = "report exactly an undecided inherited or orphaned transaction";
        step.require(is_right, REPORTS, expected)
    }

    fn check_timers(&self, step: &Step<'_>) -> Checked {
        let is_right = step.armed().all(|(timer, ticks)| match timer {
            Timer::Waiting(txn) if self.is_undecided(txn) => *ticks == step.config.patience_ticks,
            Timer::Waiting(_) => *ticks == step.config.repeat_ticks,
            Timer::Votes(_) | Timer::Consensus { .. } => true,
        });
        let expected = "wait for `patience_ticks` without a decision, and else for `repeat_ticks`";
        step.require(is_right, TIMEOUTS, expected)
    }

    fn check_accessors(&self, step: &Step<'_>) -> Checked {
        let shown = step.after.participant();
        let mut pairs = shown.joined().zip(&self.joined);
        let is_right = shown.joined().len() == self.joined.len()
            && pairs.all(|((id, one), (txn, part))| {
                (id, one.mode, &one.participants) == (*txn, part.mode, &part.participants)
                    && one.as_far.is_subset(&part.as_far)
                    && shown.phase(id) == Some(part.phase)
            })
            && *shown.latest() == self.marks;
        step.require(is_right, ACCESSORS, "show its state as a participant")
    }
}
