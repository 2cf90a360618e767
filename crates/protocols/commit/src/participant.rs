//! The participant: votes, asks for a missing decision, and passes the decision to its resource.
//!
//! The table of states in the crate's introduction says why each step is safe.

use crate::durable::raise_mark;
use crate::{
    Commit, Config, Decision, Durable, Message, Mode, Output, Record, Timer, TxnId, Vote, Work,
};
use quorate_machine::{Effects, NodeId, Ticks};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// A participant's state in memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Participant {
    joined: BTreeMap<TxnId, Part>,
    /// The mark for each coordinator: the latest transaction that this node has voted yes on or refused. See
    /// [`Durable::latest`].
    latest: BTreeMap<NodeId, TxnId>,
}

/// A transaction in which this node takes part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Part {
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// All participants, in ascending order.
    pub participants: Vec<NodeId>,
    /// The phase at this node.
    pub phase: Phase,
    /// The other participants that are known to be in the same phase as this node (uncertain or decided). The set is
    /// used only to finish a transaction whose coordinator is no longer a member.
    pub as_far: BTreeSet<NodeId>,
}

/// The phase of a transaction at a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The resource is preparing its share. The node has not voted, so it may still abort unilaterally.
    Preparing,
    /// The node has voted yes and does not know the decision. It may neither commit nor abort unilaterally.
    Uncertain,
    /// The decision is known.
    Decided {
        decision: Decision,
        /// Whether the resource has confirmed that it applied the decision. A restart resets this to false.
        done: bool,
    },
}

impl Participant {
    pub(crate) fn recovered(durable: &Durable) -> Self {
        let joined = durable.votes.iter().map(|(txn, joined)| {
            let phase = match joined.decision {
                None => Phase::Uncertain,
                Some(decision) => Phase::Decided {
                    decision,
                    done: false,
                },
            };
            let participants = joined.participants.clone();
            let part = Part {
                mode: joined.mode,
                participants,
                phase,
                as_far: BTreeSet::new(),
            };
            (*txn, part)
        });
        Participant {
            joined: joined.collect(),
            latest: durable.latest.clone(),
        }
    }

    /// The transactions in which this node takes part.
    pub fn joined(&self) -> impl ExactSizeIterator<Item = (TxnId, &Part)> {
        self.joined.iter().map(|(txn, part)| (*txn, part))
    }

    pub(crate) fn joined_after(&self, after: Bound<TxnId>) -> impl Iterator<Item = (TxnId, &Part)> {
        let joined = self.joined.range((after, Bound::Unbounded));
        joined.map(|(txn, part)| (*txn, part))
    }

    /// The phase of a transaction at this node.
    pub fn phase(&self, txn: TxnId) -> Option<Phase> {
        self.joined.get(&txn).map(|part| part.phase)
    }

    /// The mark for each coordinator: the latest transaction that this node has voted yes on or refused. See
    /// [`Durable::latest`].
    pub fn latest(&self) -> &BTreeMap<NodeId, TxnId> {
        &self.latest
    }

    pub(crate) fn part(&self, txn: TxnId) -> Option<&Part> {
        self.joined.get(&txn)
    }

    pub(crate) fn part_mut(&mut self, txn: TxnId) -> Option<&mut Part> {
        self.joined.get_mut(&txn)
    }

    /// Returns whether this node participates in `txn`, and `other` does too.
    pub(crate) fn has_participant(&self, txn: TxnId, other: NodeId) -> bool {
        let part = self.joined.get(&txn);
        part.is_some_and(|part| part.participants.contains(&other))
    }

    fn is_settled(&self, txn: TxnId) -> bool {
        self.latest.get(&txn.coordinator) >= Some(&txn)
    }
}

type Fx<W> = Effects<Commit<W>>;

impl<W: Work> Commit<W> {
    /// After a restart, repeats the known decisions to the resource, and arms a timer for each transaction.
    pub(crate) fn resume_participant(&self, config: &Config, fx: &mut Fx<W>) {
        for (txn, part) in self.participant.joined() {
            if let Phase::Decided { decision, .. } = part.phase {
                self.notify_resource(txn, decision, fx);
            }
            fx.arm(Timer::Waiting(txn), part.timeout_ticks(config));
        }
    }

    pub(crate) fn on_prepare(
        &mut self,
        config: &Config,
        from: NodeId,
        request: PrepareRequest<W>,
        fx: &mut Fx<W>,
    ) {
        let PrepareRequest {
            txn,
            mode,
            participants,
            work,
        } = request;
        let concerns = from == txn.coordinator
            && config.are_valid_participants(&participants)
            && participants.contains(&config.id);
        if !concerns || self.participant.joined.contains_key(&txn) {
            return;
        }
        let full = self.participant.joined.len() >= config.max_joined;
        if full || self.participant.is_settled(txn) {
            let vote = Vote::No;
            return fx.send(from, Message::Voted { txn, vote });
        }
        let phase = Phase::Preparing;
        let part = Part {
            mode,
            participants,
            phase,
            as_far: BTreeSet::new(),
        };
        self.participant.joined.insert(txn, part);
        self.pass_or_hold(config, txn, work, fx);
    }

    /// Handles the resource's vote.
    pub(crate) fn on_prepared(&mut self, config: &Config, txn: TxnId, vote: Vote, fx: &mut Fx<W>) {
        self.held.cancel(txn);
        let Some(part) = self.participant.joined.get_mut(&txn) else {
            // The transaction was aborted while the resource was preparing, or a crash lost the vote. If the resource has
            // prepared the work, log a refusal and then undo the work. Without that record, a duplicate prepare request
            // could get a yes vote for work that the resource has undone.
            if vote == Vote::Yes {
                self.refuse(txn, fx);
                // Use `output`, which waits until `Refused` is durable. No other record stores this abort.
                fx.output(Output::Abort { txn });
            }
            return;
        };
        match (part.phase, vote) {
            (Phase::Preparing, Vote::Yes) => {
                part.phase = Phase::Uncertain;
                let participants = part.participants.clone();
                let (mode, timeout) = (part.mode, part.timeout_ticks(config));
                raise_mark(&mut self.participant.latest, txn);
                fx.persist(Record::Voted {
                    txn,
                    mode,
                    participants,
                });
                fx.send(txn.coordinator, Message::Voted { txn, vote });
                fx.arm(Timer::Waiting(txn), timeout);
            }
            (Phase::Preparing, Vote::No) => {
                self.participant.joined.remove(&txn);
                fx.send(txn.coordinator, Message::Voted { txn, vote });
            }
            (Phase::Decided { decision, .. }, _) => self.notify_resource(txn, decision, fx),
            (Phase::Uncertain, _) => {}
        }
    }

    /// Handles a decision from the coordinator, from another participant, or from Paxos.
    pub(crate) fn on_decided(&mut self, txn: TxnId, decision: Decision, fx: &mut Fx<W>) {
        let Some(part) = self.participant.joined.get_mut(&txn) else {
            return;
        };
        match (part.phase, decision) {
            (Phase::Uncertain, _) => {
                part.phase = Phase::Decided {
                    decision,
                    done: false,
                };
                part.as_far.clear();
                fx.persist(Record::Decided { txn, decision });
                if decision == Decision::Abort {
                    self.hold_behind(txn);
                }
                self.notify_resource(txn, decision, fx);
            }
            (Phase::Preparing, Decision::Abort) if self.aborts_at_once => {
                self.participant.joined.remove(&txn);
                notify_resource_at_once(txn, decision, fx);
            }
            (Phase::Preparing, Decision::Abort) => self.abort_before_vote(txn, fx),
            // Ignore a commit decision while preparing, because this node has not voted yes. Also ignore any decision
            // after the first, because a decision never changes.
            (Phase::Preparing, Decision::Commit) | (Phase::Decided { .. }, _) => {}
        }
    }

    /// Aborts a transaction that the resource is preparing.
    fn abort_before_vote(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        self.participant.joined.remove(&txn);
        self.held.cancel(txn);
        self.hold_behind(txn);
        // Log the refusal before the resource undoes the work, so that the node cannot vote yes after a crash.
        self.refuse(txn, fx);
        fx.output(Output::Abort { txn });
    }

    /// Passes a logged decision to the resource.
    ///
    /// An abort waits for its record. Otherwise a crash could leave the node uncertain about work that the resource has
    /// undone, and the participants would commit that work if the coordinator is removed. A commit need not wait,
    /// because the node would learn or presume it again.
    pub(crate) fn notify_resource(&self, txn: TxnId, decision: Decision, fx: &mut Fx<W>) {
        if decision == Decision::Abort && !self.aborts_at_once {
            fx.output(Output::Abort { txn });
        } else {
            notify_resource_at_once(txn, decision, fx);
        }
    }

    /// Handles the resource's report that it has applied the decision.
    pub(crate) fn on_done(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        self.held.confirm(txn);
        let Some(part) = self.participant.joined.get_mut(&txn) else {
            return;
        };
        let Phase::Decided { decision, done } = &mut part.phase else {
            return;
        };
        match decision {
            Decision::Commit => {
                *done = true;
                fx.send(txn.coordinator, Message::Acknowledged { txn });
            }
            Decision::Abort => self.forget(txn, fx),
        }
    }

    /// Handles `Forget`: drops a transaction that all participants have committed.
    ///
    /// After a restart, the node ignores `Forget` until its resource has confirmed the commit again. The node then
    /// sends a new acknowledgement, which the coordinator answers with another `Forget`.
    pub(crate) fn on_forget(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        let done = Phase::Decided {
            decision: Decision::Commit,
            done: true,
        };
        if self.participant.phase(txn) == Some(done) {
            self.forget(txn, fx);
        }
    }

    pub(crate) fn forget(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        self.participant.joined.remove(&txn);
        fx.persist(Record::Forgotten(txn));
        fx.disarm(Timer::Waiting(txn));
    }

    /// Answers an inquiry about the decision. If this node has not voted yes, it refuses the transaction and answers
    /// with an abort.
    pub(crate) fn on_inquire(&mut self, config: &Config, from: NodeId, txn: TxnId, fx: &mut Fx<W>) {
        if !config.may_have_coordinated(txn.coordinator) {
            return;
        }
        let decision = match self.participant.phase(txn) {
            Some(Phase::Uncertain) => return self.report_uncertain(config, from, txn, fx),
            Some(Phase::Decided { decision, .. }) => decision,
            Some(Phase::Preparing) => {
                self.abort_before_vote(txn, fx);
                Decision::Abort
            }
            None => {
                self.refuse(txn, fx);
                Decision::Abort
            }
        };
        fx.send(from, Message::Answered { txn, decision });
    }

    /// Ensures that this node votes no on any later prepare request for `txn`. If the participant's mark
    /// (`Durable::latest`) is below `txn`, raises the mark to `txn` and logs a `Refused` record.
    pub(crate) fn refuse(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        if !self.participant.is_settled(txn) {
            raise_mark(&mut self.participant.latest, txn);
            fx.persist(Record::Refused(txn));
        }
    }

    /// Handles a participant's timeout. An uncertain participant asks for the decision. A participant that has decided
    /// repeats the decision to its resource, or repeats its acknowledgement if the resource has already committed.
    pub(crate) fn on_participant_timeout(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        if !config.is_member(txn.coordinator) {
            self.on_termination_timeout(config, txn, fx);
            return self.arm_waiting_timer(config, txn, fx);
        }
        let Some(part) = self.participant.joined.get(&txn) else {
            return;
        };
        match part.phase {
            Phase::Preparing => return,
            Phase::Uncertain => {
                let vote = Vote::Yes;
                fx.send(txn.coordinator, Message::Voted { txn, vote });
                match part.mode {
                    Mode::Blocking => {
                        let asked = part.participants.iter();
                        let me = [config.id, txn.coordinator];
                        for node in asked.filter(|node| !me.contains(node)) {
                            fx.send(*node, Message::Inquire { txn });
                        }
                    }
                    Mode::NonBlocking => self.propose(config, txn, Decision::Abort, fx),
                }
            }
            Phase::Decided {
                decision: Decision::Commit,
                done: true,
            } => fx.send(txn.coordinator, Message::Acknowledged { txn }),
            Phase::Decided { decision, .. } => self.notify_resource(txn, decision, fx),
        }
        self.arm_waiting_timer(config, txn, fx);
    }

    fn arm_waiting_timer(&self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        if let Some(part) = self.participant.joined.get(&txn) {
            fx.arm(Timer::Waiting(txn), part.timeout_ticks(config));
        }
    }

    /// Aborts `txn` if this participant is uncertain. Called when `txn` is reported to be no longer open at its
    /// coordinator. The transaction cannot be committed, because a commit stays open until this participant acknowledges
    /// it.
    pub(crate) fn on_not_open(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        if self.participant.phase(txn) == Some(Phase::Uncertain) {
            self.on_decided(txn, Decision::Abort, fx);
        }
    }
}

impl Part {
    /// Returns the duration of `Timer::Waiting` in the current phase. When the timer fires, an uncertain node asks for
    /// the decision, and a node that has decided repeats its last message or output.
    fn timeout_ticks(&self, config: &Config) -> Ticks {
        match self.phase {
            Phase::Preparing | Phase::Uncertain => config.patience_ticks.clone(),
            Phase::Decided { .. } => config.repeat_ticks.clone(),
        }
    }
}

/// The fields of [`Message::Prepare`].
pub(crate) struct PrepareRequest<W> {
    pub(crate) txn: TxnId,
    pub(crate) mode: Mode,
    pub(crate) participants: Vec<NodeId>,
    pub(crate) work: W,
}

/// Passes a decision to the resource without waiting for the disk, so that no later prepare request can overtake it.
pub(crate) fn notify_resource_at_once<W: Work>(txn: TxnId, decision: Decision, fx: &mut Fx<W>) {
    fx.output_before_sync(match decision {
        Decision::Commit => Output::Commit { txn },
        Decision::Abort => Output::Abort { txn },
    });
}
