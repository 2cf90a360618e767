//! The audit of a node as a coordinator: its answers to callers, its decisions, and the end of a commit.

use super::{Checked, Step};
use crate::service::plan::Share;
use crate::service::properties::{
    ACCESSORS, ANNOUNCED, ENDS, NO_WAITING, OUTCOMES, OWN_WORK, QUERIES, REJECTIONS,
    REPEATED_BEGIN, TIMEOUTS, UNIQUE_IDS, Violation,
};
use quorate_commit::{
    Command, Config, Decision, Durable, Message, Mode, Open, Outcome, Output, Reason, Record,
    Rejection, RequestId, Stage, Timer, TxnId, Vote, epochs_above,
};
use quorate_machine::{NodeId, Promise};
use quorate_paxos as paxos;
use std::collections::{BTreeMap, BTreeSet};

/// The expected state of a coordinator, derived from its disk and from the events since its start.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct CoordinatorAudit {
    open: BTreeMap<TxnId, Open>,
    ended: BTreeMap<TxnId, RequestId>,
    forgotten: Option<TxnId>,
    /// The highest epoch that may be in use.
    epoch: u64,
    /// The latest transaction of `epoch`, if the node has begun that epoch since its start.
    last: Option<TxnId>,
    /// Whether votes have shown that `epoch` is durable.
    is_prompt: bool,
    /// The aborts that wait for a majority, each with its report.
    unconfirmed: BTreeMap<TxnId, (RequestId, Outcome)>,
    /// The id that stands for the transactions before the start, until a majority has stored their abort.
    earlier: Option<TxnId>,
}

/// The outcome that a step must report, if any.
type Due = Option<(TxnId, Outcome)>;

fn confirms_aborts(step: &Step<'_>) -> bool {
    step.config.is_removable && !step.outlives_member
}

/// Whether Paxos has shown the node that a majority has stored the abort of `txn`.
fn is_confirmed(step: &Step<'_>, txn: TxnId) -> bool {
    let released = Message::Consensus(paxos::Message::Released { key: txn });
    let own = step.consensus(txn.coordinator);
    step.agreed(txn).is_some()
        || own.is_some_and(|paxos| paxos.state().is_released(&txn))
        || step.received().is_some_and(|(_, got)| *got == released)
}

/// The stage of a commit that no remaining participant has acknowledged yet.
fn unacknowledged(config: &Config, participants: &[NodeId]) -> Stage {
    let remaining = participants.iter().filter(|id| config.members.contains(id));
    Stage::Committed(remaining.copied().collect())
}

impl CoordinatorAudit {
    pub(super) fn new(config: &Config, durable: &Durable) -> Self {
        let open = durable.committed.iter().map(|(txn, committed)| {
            let open = Open {
                mode: committed.mode,
                request: committed.request,
                participants: committed.participants.clone(),
                stage: match committed.mode {
                    Mode::Blocking => unacknowledged(config, &committed.participants),
                    Mode::NonBlocking => Stage::Proposed,
                },
            };
            (*txn, open)
        });
        CoordinatorAudit {
            open: open.collect(),
            ended: durable.ended.clone(),
            forgotten: durable.forgotten,
            epoch: durable.epoch,
            last: None,
            is_prompt: false,
            unconfirmed: BTreeMap::new(),
            earlier: None,
        }
    }

    /// The participants of an open transaction.
    pub(super) fn participants(&self, txn: TxnId) -> Option<&[NodeId]> {
        self.open.get(&txn).map(|open| &open.participants[..])
    }

    pub(super) fn check(&mut self, step: &Step<'_>) -> Checked {
        match (step.command(), step.received()) {
            (
                Some(&Command::Begin {
                    request,
                    mode,
                    ref work,
                }),
                _,
            ) => {
                self.begin(step, request, mode, work)?;
            }
            (Some(&Command::Ask { request, txn }), _) => {
                let outcome = match self.outcome(step, txn) {
                    Outcome::Aborted(_)
                        if self.unconfirmed.contains_key(&txn) || Some(txn) <= self.earlier =>
                    {
                        Outcome::Unknown
                    }
                    outcome => outcome,
                };
                let answer = Output::Finished {
                    request,
                    txn,
                    outcome,
                };
                let expected = "answer with the outcome that it knows, and do nothing else";
                step.require(step.only_outputs(&[answer]), QUERIES, expected)?;
            }
            (_, Some((from, &Message::Inquire { txn }))) if txn.coordinator == step.config.id => {
                self.inquire(step, from, txn)?;
            }
            _ => {
                if step.event.is_none() && self.epoch > 0 && confirms_aborts(step) {
                    self.earlier = Some(TxnId {
                        coordinator: step.config.id,
                        epoch: self.epoch,
                        number: u64::MAX,
                    });
                }
                let ids = self.open.keys().chain(self.unconfirmed.keys());
                let earliest = ids.chain(&self.earlier).min().copied();
                let due = self.follow_event(step)?;
                let due = self.defer_abort(step, due)?;
                self.check_outcomes(step, due)?;
                self.check_ends(step, earliest)?;
            }
        }
        let mut armed = step.armed();
        let is_timed = armed.all(|(timer, ticks)| {
            !matches!(timer, Timer::Votes(_)) || *ticks == step.config.vote_ticks
        });
        step.require(is_timed, TIMEOUTS, "wait for `vote_ticks`")?;
        self.check_proposals(step)?;
        self.check_accessors(step)
    }

    /// Checks that only a non-blocking transaction goes to Paxos, and that its proposal is repeated until it is decided.
    fn check_proposals(&self, step: &Step<'_>) -> Checked {
        for (&txn, open) in &self.open {
            let timer = Timer::Votes(txn);
            let mut records = step.fx.records().iter();
            let is_new =
                records.any(|one| matches!(one, Record::Committed { txn: of, .. } if *of == txn));
            if open.mode == Mode::Blocking {
                let mut sent = step.messages().map(|(_, message)| message);
                let proposes =
                    sent.any(|one| matches!(one, Message::Consensus(_)) && one.txn() == txn);
                step.require(!proposes, ANNOUNCED, "decide without Paxos")?;
            } else if open.stage == Stage::Proposed
                && (is_new || step.event.is_none() || step.timeout() == Some(timer))
            {
                let is_armed = step.armed().any(|(armed, _)| armed == timer);
                step.require(
                    is_armed,
                    TIMEOUTS,
                    "propose, and arm a timer to do so again",
                )?;
            }
        }
        Ok(())
    }

    fn may_have_begun(&self, txn: TxnId) -> bool {
        self.last
            .map_or(txn.epoch <= self.epoch, |last| txn <= last)
    }

    fn outcome(&self, step: &Step<'_>, txn: TxnId) -> Outcome {
        let stage = self.open.get(&txn).map(|open| &open.stage);
        if matches!(stage, Some(Stage::Committed(_))) || self.ended.contains_key(&txn) {
            return Outcome::Committed;
        }
        let is_own = txn.coordinator == step.config.id && self.may_have_begun(txn);
        match is_own && stage.is_none() && self.forgotten < Some(txn) {
            true => Outcome::Aborted(Reason::Presumed),
            false => Outcome::Unknown,
        }
    }

    fn begin(
        &mut self,
        step: &Step<'_>,
        request: RequestId,
        mode: Mode,
        work: &[(NodeId, Share)],
    ) -> Checked {
        if let Some((&txn, _)) = self.unconfirmed.iter().find(|(_, it)| it.0 == request) {
            let is_answered = step.only_outputs(&[Output::Begun { request, txn }]);
            return step.require(is_answered, REPEATED_BEGIN, "only name the transaction");
        }
        let open = self.open.iter().map(|(txn, open)| (txn, &open.request));
        if let Some((&txn, _)) = open.chain(&self.ended).find(|(_, id)| **id == request) {
            let outcome = self.outcome(step, txn);
            let finished = Output::Finished {
                request,
                txn,
                outcome,
            };
            let mut answers = vec![Output::Begun { request, txn }];
            answers.extend((outcome != Outcome::Unknown).then_some(finished));
            let expected = "answer with the existing transaction, and do nothing else";
            return step.require(step.only_outputs(&answers), REPEATED_BEGIN, expected);
        }
        let participants = BTreeSet::from_iter(work.iter().map(|(node, _)| *node));
        let is_valid = participants.len() == work.len()
            && (1..=step.config.max_participants).contains(&work.len())
            && participants.iter().all(|node| step.is_member(*node));
        if !is_valid || self.open.len() >= step.config.max_coordinated {
            let rejection = match is_valid {
                true => Rejection::Busy,
                false => Rejection::Invalid,
            };
            let is_rejected = step.only_outputs(&[Output::Rejected { request, rejection }]);
            return step.require(is_rejected, REJECTIONS, "only reject the request");
        }
        let txn = match Vec::from_iter(step.outputs())[..] {
            [&Output::Begun { request: of, txn }] if of == request => txn,
            _ => return step.require(false, REJECTIONS, "begin a transaction"),
        };
        self.allocate(step, txn)?;
        let open = Open {
            mode,
            request,
            participants: participants.iter().copied().collect(),
            stage: Stage::Voting(participants),
        };
        self.check_prepare_requests(step, txn, &open, work)?;
        self.open.insert(txn, open);
        Ok(())
    }

    fn allocate(&mut self, step: &Step<'_>, txn: TxnId) -> Checked {
        let is_next = match self.last {
            Some(last) => (txn.epoch, txn.number) == (last.epoch, last.number + 1),
            None => {
                txn.epoch > self.epoch
                    && txn.number == 1
                    && step.fx.records() == [Record::Epoch(txn.epoch)]
            }
        };
        let is_fresh =
            is_next && txn.coordinator == step.config.id && txn.epoch > epochs_above(step.changes);
        (self.epoch, self.last) = (txn.epoch, Some(txn));
        let expected = "use the next number of its epoch, or log a new epoch";
        step.require(is_fresh, UNIQUE_IDS, expected)
    }

    fn check_prepare_requests(
        &self,
        step: &Step<'_>,
        txn: TxnId,
        open: &Open,
        work: &[(NodeId, Share)],
    ) -> Checked {
        let is_once = step.messages().count() == work.len();
        step.require(is_once, OWN_WORK, "send one request to each participant")?;
        for &(to, work) in work {
            let message = Message::Prepare {
                txn,
                mode: open.mode,
                participants: open.participants.clone(),
                work,
            };
            let is_sent = step.sends(to, &message);
            step.require(is_sent, OWN_WORK, "send each participant its share")?;
            let is_prompt = step.fx.immediate().contains(&Promise::Send { to, message });
            let expected = "wait for the disk exactly until its epoch is known to be durable";
            step.require(is_prompt == self.is_prompt, NO_WAITING, expected)?;
        }
        let is_timed = step.armed().any(|(timer, _)| timer == Timer::Votes(txn));
        step.require(is_timed, TIMEOUTS, "limit the time for the votes")
    }

    /// Checks the answer to a member that has inherited `txn`.
    fn inquire(&mut self, step: &Step<'_>, from: NodeId, txn: TxnId) -> Checked {
        if !self.may_have_begun(txn) {
            // An earlier node with this id has begun the transaction, so every id of that epoch may be in use.
            let number = u64::MAX;
            self.forgotten = self.forgotten.max(Some(TxnId { number, ..txn }));
            (self.epoch, self.last, self.is_prompt) = (txn.epoch, None, false);
            let is_skipped = step.fx.records().contains(&Record::Epoch(txn.epoch));
            step.require(is_skipped, UNIQUE_IDS, "skip the transaction's epoch")?;
        }
        let decision = match self.outcome(step, txn) {
            Outcome::Committed => Some(Decision::Commit),
            Outcome::Aborted(_) => Some(Decision::Abort),
            Outcome::Unknown => None,
        };
        let answer = decision.map(|decision| Message::Decided { txn, decision });
        let is_right = step.messages().eq(answer.iter().map(|one| (from, one)));
        step.require(is_right, QUERIES, "answer exactly if it knows the outcome")
    }

    /// Follows a vote, an acknowledgement, a message of Paxos or a timeout. Returns the outcome that the event decides.
    fn follow_event(&mut self, step: &Step<'_>) -> Result<Due, Violation> {
        let (txn, outcome) = match (step.received(), step.timeout()) {
            (Some((from, &Message::Voted { txn, vote })), _) => {
                (txn, self.count_vote(step, from, txn, vote)?)
            }
            (Some((from, &Message::Acknowledged { txn })), _) => {
                match self.open.get_mut(&txn).map(|open| &mut open.stage) {
                    Some(Stage::Committed(missing)) => drop(missing.remove(&from)),
                    Some(_) => {}
                    None => {
                        let is_repeated = step.sends(from, &Message::Forget { txn });
                        step.require(is_repeated, ENDS, "repeat `Forget`")?;
                    }
                }
                return Ok(None);
            }
            (Some((_, message @ Message::Consensus(_))), _) => {
                (message.txn(), self.agreed_outcome(step, message.txn()))
            }
            (_, Some(Timer::Votes(txn))) => match self.open.get(&txn).map(|open| &open.stage) {
                Some(Stage::Voting(_)) => (txn, Some(Outcome::Aborted(Reason::TimedOut))),
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        Ok(outcome.map(|outcome| (txn, outcome)))
    }

    fn count_vote(
        &mut self,
        step: &Step<'_>,
        from: NodeId,
        txn: TxnId,
        vote: Vote,
    ) -> Result<Option<Outcome>, Violation> {
        let repeats = |decision| {
            let is_sent = step.sends(from, &Message::Decided { txn, decision });
            step.require(is_sent, ANNOUNCED, "repeat its decision to the voter")
        };
        let Some(open) = self.open.get_mut(&txn) else {
            // A voter that is still uncertain keeps a commit open, so the abort is presumed for a forgotten id too.
            let is_own = txn.coordinator == step.config.id;
            let is_presumed = is_own && self.may_have_begun(txn) && !self.ended.contains_key(&txn);
            if vote == Vote::Yes && is_presumed {
                repeats(Decision::Abort)?;
            } else if is_own {
                step.require(step.fx.is_empty(), ANNOUNCED, "ignore the vote")?;
            }
            return Ok(None);
        };
        match (&mut open.stage, vote) {
            (Stage::Voting(_), Vote::No) => {
                return Ok(Some(Outcome::Aborted(Reason::Refused(from))));
            }
            (Stage::Voting(missing), Vote::Yes) => {
                missing.remove(&from);
                if missing.is_empty() {
                    open.stage = Stage::Proposed;
                    self.is_prompt |= self.last == Some(txn);
                    return Ok((open.mode == Mode::Blocking).then_some(Outcome::Committed));
                }
            }
            (Stage::Committed(_), _) => repeats(Decision::Commit)?,
            (Stage::Proposed, _) => {}
        }
        Ok(None)
    }

    /// The outcome of a transaction that this node has proposed to commit, if Paxos has decided it.
    fn agreed_outcome(&self, step: &Step<'_>, txn: TxnId) -> Option<Outcome> {
        let open = self.open.get(&txn)?;
        let is_proposed = (open.mode, &open.stage) == (Mode::NonBlocking, &Stage::Proposed);
        Some(match step.agreed(txn).filter(|_| is_proposed)? {
            Decision::Commit => Outcome::Committed,
            Decision::Abort => Outcome::Aborted(Reason::Overtaken),
        })
    }

    /// Takes an abort that is `due` if other participants could presume a commit, because its report needs a majority.
    fn defer_abort(&mut self, step: &Step<'_>, due: Due) -> Result<Due, Violation> {
        let Some((txn, outcome @ Outcome::Aborted(_))) = due else {
            return Ok(due);
        };
        let open = &self.open[&txn];
        if !confirms_aborts(step)
            || open.mode == Mode::NonBlocking
            || open.participants == [step.config.id]
        {
            return Ok(due);
        }
        check_announcement(step, txn, open, outcome)?;
        self.unconfirmed.insert(txn, (open.request, outcome));
        self.open.remove(&txn);
        Ok(None)
    }

    /// Checks that the step reports the outcome that is `due`, and otherwise only decisions of Paxos.
    fn check_outcomes(&mut self, step: &Step<'_>, mut due: Due) -> Checked {
        self.earlier.take_if(|txn| is_confirmed(step, *txn));
        let confirmed = self
            .unconfirmed
            .extract_if(.., |txn, _| is_confirmed(step, *txn));
        let mut confirmed = BTreeMap::from_iter(confirmed);
        for output in step.outputs() {
            let (request, txn, outcome) = match *output {
                Output::Finished {
                    request,
                    txn,
                    outcome,
                } => (request, txn, outcome),
                Output::Begun { .. } | Output::Rejected { .. } => {
                    return step.require(false, OUTCOMES, "not answer a `Begin`");
                }
                _ => continue,
            };
            if confirmed.get(&txn) == Some(&(request, outcome)) {
                confirmed.remove(&txn);
                continue;
            }
            let is_justified = due.take_if(|due| *due == (txn, outcome)).is_some()
                || self.agreed_outcome(step, txn) == Some(outcome);
            let open = self.open.remove(&txn);
            let Some(open) = open.filter(|open| is_justified && open.request == request) else {
                return step.require(false, OUTCOMES, "not report this outcome");
            };
            check_announcement(step, txn, &open, outcome)?;
            if outcome == Outcome::Committed {
                let stage = unacknowledged(step.config, &open.participants);
                self.open.insert(txn, Open { stage, ..open });
            }
        }
        let is_reported = due.is_none() && confirmed.is_empty();
        step.require(is_reported, OUTCOMES, "report the outcome to the caller")
    }

    /// Checks the commits that end in this step. `earliest` is the first transaction that was open before the step.
    fn check_ends(&mut self, step: &Step<'_>, earliest: Option<TxnId>) -> Checked {
        let acknowledged = Stage::Committed(BTreeSet::new());
        for record in step.fx.records() {
            let &Record::Ended { txn, .. } = record else {
                continue;
            };
            let open = self.open.remove(&txn);
            let Some(open) = open.filter(|open| open.stage == acknowledged) else {
                return step.require(false, ENDS, "wait for all acknowledgements");
            };
            self.ended.insert(txn, open.request);
            if self.ended.len() > step.config.remembered {
                let oldest = self.ended.pop_first().map(|(oldest, _)| oldest);
                self.forgotten = self.forgotten.max(oldest);
            }
            let mut participants = open.participants.iter();
            let is_sent = participants.all(|node| step.sends(*node, &Message::Forget { txn }));
            step.require(is_sent, ENDS, "send `Forget` to all participants")?;
            if open.mode == Mode::NonBlocking && earliest == Some(txn) {
                let is_released = step.config.members.iter().all(|member| {
                    step.messages().any(|sent| {
                        matches!(sent, (to, Message::Release { below }) if to == *member && *below > txn)
                    })
                });
                step.require(is_released, ENDS, "release the transaction at all members")?;
            }
        }
        let is_stuck = self.open.values().any(|open| open.stage == acknowledged);
        step.require(!is_stuck, ENDS, "end a commit that waits for no member")?;
        let is_early = step.messages().any(|(_, message)| {
            matches!(message, Message::Release { below } if *below > self.first_unfinished(step))
        });
        step.require(!is_early, ENDS, "release no open or future transaction")
    }

    /// The lowest id that is open or can still begin.
    fn first_unfinished(&self, step: &Step<'_>) -> TxnId {
        let (epoch, number) = match self.last {
            Some(last) => (last.epoch, last.number + 1),
            None => (self.epoch + 1, 1),
        };
        self.open.keys().next().copied().unwrap_or(TxnId {
            coordinator: step.config.id,
            epoch,
            number,
        })
    }

    fn check_accessors(&self, step: &Step<'_>) -> Checked {
        let shown = step.after.coordinator();
        let open = self.open.iter().map(|(txn, open)| (*txn, open));
        let is_right = shown.open().eq(open.clone())
            && { open }.all(|(txn, open)| shown.stage(txn) == Some(&open.stage))
            && (shown.ended(), shown.forgotten()) == (&self.ended, self.forgotten)
            && (shown.epoch(), shown.last(step.config.id)) == (self.epoch, self.last)
            && shown.has_confirmed_earlier_aborts() == self.earlier.is_none()
            && shown.is_prompt() == self.is_prompt;
        step.require(is_right, ACCESSORS, "show its state as a coordinator")
    }
}

/// Checks that a new decision is sent to the participants, except to those that learn it in another way.
fn check_announcement(step: &Step<'_>, txn: TxnId, open: &Open, outcome: Outcome) -> Checked {
    let decision = match outcome {
        Outcome::Committed if open.mode == Mode::NonBlocking => return Ok(()),
        Outcome::Committed => Decision::Commit,
        Outcome::Aborted(_) | Outcome::Unknown => Decision::Abort,
    };
    let is_sent = open.participants.iter().all(|node| {
        outcome == Outcome::Aborted(Reason::Refused(*node))
            || step.sends(*node, &Message::Decided { txn, decision })
    });
    step.require(is_sent, ANNOUNCED, "send its decision to all participants")
}
