//! The coordinator: collects votes, decides, and keeps a commit until all participants have acknowledged it.
//!
//! The table of states in the crate's introduction says why each step is safe.

use crate::aborts::Unconfirmed;
use crate::config::epochs_above;
use crate::durable::Committed;
use crate::{
    Commit, Config, Decision, Durable, Message, Mode, Outcome, Output, Reason, Record, Rejection,
    RequestId, Timer, TxnId, Vote, Work,
};
use quorate_machine::{Effects, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// A coordinator's state in memory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Coordinator {
    /// The epoch in the latest `Epoch` record, which may not be durable yet.
    epoch: u64,
    /// The number of transactions that this incarnation has begun. While it is zero, the next transaction must start a
    /// new epoch.
    begun: u64,
    /// Whether prepare requests are sent without waiting for the disk.
    ///
    /// After a restart, this is false: requests wait until the new epoch is durable, and are then sent in order. It
    /// becomes true once all participants have voted yes on the latest transaction. Those votes prove that the epoch is
    /// durable, and that no earlier request is still waiting.
    prompt: bool,
    open: BTreeMap<TxnId, Open>,
    /// Maps the caller's request id to its transaction, to recognise a repeated `Begin`. The map covers the
    /// transactions in `open`, `ended` and `unconfirmed`.
    pub(crate) requests: BTreeMap<RequestId, TxnId>,
    ended: BTreeMap<TxnId, RequestId>,
    forgotten: Option<TxnId>,
    pub(crate) unconfirmed: Unconfirmed,
}

/// An open transaction at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Open {
    /// The commit mode: blocking or non-blocking.
    pub mode: Mode,
    /// The caller's request id.
    pub request: RequestId,
    /// The participants, in ascending order.
    pub participants: Vec<NodeId>,
    /// The current stage.
    pub stage: Stage,
}

/// The stage of an open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// The coordinator is collecting votes. The set holds the participants that have not voted yet.
    Voting(BTreeSet<NodeId>),
    /// All participants have voted yes, and the coordinator has proposed to Paxos that the transaction commits.
    Proposed,
    /// The transaction is committed. The set holds the participants that have not acknowledged the commit yet.
    Committed(BTreeSet<NodeId>),
}

impl Coordinator {
    pub(crate) fn recovered(config: &Config, durable: &Durable) -> Self {
        let open = durable.committed.iter().map(|(txn, committed)| {
            let Committed {
                mode,
                request,
                participants,
            } = committed.clone();
            let stage = match mode {
                Mode::Blocking => Stage::Committed(config.remaining_members(&participants)),
                Mode::NonBlocking => Stage::Proposed,
            };
            (
                *txn,
                Open {
                    mode,
                    request,
                    participants,
                    stage,
                },
            )
        });
        let open: BTreeMap<TxnId, Open> = open.collect();
        let requests = open.iter().map(|(txn, open)| (open.request, *txn));
        let ended = durable.ended.iter().map(|(txn, request)| (*request, *txn));
        Coordinator {
            epoch: durable.epoch,
            begun: 0,
            prompt: false,
            requests: requests.chain(ended).collect(),
            ended: durable.ended.clone(),
            forgotten: durable.forgotten,
            unconfirmed: Unconfirmed::default(),
            open,
        }
    }

    /// The coordinator's latest epoch. A restarted coordinator keeps its previous epoch until it begins a transaction.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The last transaction that this incarnation has begun, if any. `id` must be this node's id.
    pub fn last(&self, id: NodeId) -> Option<TxnId> {
        (self.begun > 0).then_some(TxnId {
            coordinator: id,
            epoch: self.epoch,
            number: self.begun,
        })
    }

    /// Whether the next prepare request is sent without waiting for the disk. This is the case once the epoch is known
    /// to be durable and all earlier prepare requests have been sent.
    pub fn is_prompt(&self) -> bool {
        self.prompt
    }

    /// The transactions that are open.
    pub fn open(&self) -> impl ExactSizeIterator<Item = (TxnId, &Open)> {
        self.open.iter().map(|(txn, open)| (*txn, open))
    }

    pub(crate) fn open_after(&self, after: Bound<TxnId>) -> impl Iterator<Item = (TxnId, &Open)> {
        let open = self.open.range((after, Bound::Unbounded));
        open.map(|(txn, open)| (*txn, open))
    }

    /// The stage of an open transaction.
    pub fn stage(&self, txn: TxnId) -> Option<&Stage> {
        self.open.get(&txn).map(|open| &open.stage)
    }

    /// The committed transactions that have ended and are still remembered, each with its request id.
    pub fn ended(&self) -> &BTreeMap<TxnId, RequestId> {
        &self.ended
    }

    /// Whether a repeated `Begin` of `request` refers to an existing transaction.
    pub fn has_request(&self, request: RequestId) -> bool {
        self.requests.contains_key(&request)
    }

    /// The latest committed transaction that the coordinator has forgotten.
    pub fn forgotten(&self) -> Option<TxnId> {
        self.forgotten
    }

    /// Returns whether this coordinator may have begun `txn`. The answer is exact for an epoch that started since the
    /// last restart. For an earlier epoch, the answer is always true, because the log does not list the transactions that
    /// began.
    fn was_begun(&self, txn: TxnId) -> bool {
        txn.epoch < self.epoch
            || (txn.epoch == self.epoch && (self.begun == 0 || txn.number <= self.begun))
    }

    /// The outcome of a transaction, as far as it is known now.
    fn outcome(&self, config: &Config, txn: TxnId) -> Outcome {
        if txn.coordinator != config.id || !self.was_begun(txn) {
            return Outcome::Unknown;
        }
        match self.open.get(&txn).map(|open| &open.stage) {
            Some(Stage::Voting(_) | Stage::Proposed) => Outcome::Unknown,
            Some(Stage::Committed(_)) => Outcome::Committed,
            None if self.ended.contains_key(&txn) => Outcome::Committed,
            // The transaction may have been aborted, or committed and then forgotten.
            None if Some(txn) <= self.forgotten => Outcome::Unknown,
            None => Outcome::Aborted(Reason::Presumed),
        }
    }

    /// The outcome that a caller may learn, which must stay true if this node is removed.
    fn final_outcome(&self, config: &Config, txn: TxnId) -> Outcome {
        match self.outcome(config, txn) {
            Outcome::Aborted(_) if self.unconfirmed.covers(txn) => Outcome::Unknown,
            outcome => outcome,
        }
    }

    /// Makes the next transaction begin a new epoch, and returns the current one.
    pub(crate) fn end_epoch(&mut self) -> u64 {
        (self.begun, self.prompt) = (0, false);
        self.epoch
    }

    /// Allocates the next transaction id. For the first id of an incarnation, it also returns an `Epoch` record, which
    /// the node must persist to keep its ids unique.
    fn next(&mut self, config: &Config) -> Option<(TxnId, Option<Record>)> {
        let record = if self.begun == 0 {
            self.epoch = self
                .epoch
                .max(epochs_above(config.changes))
                .checked_add(1)?;
            Some(Record::Epoch(self.epoch))
        } else {
            None
        };
        self.begun = self.begun.checked_add(1)?;
        let txn = TxnId {
            coordinator: config.id,
            epoch: self.epoch,
            number: self.begun,
        };
        Some((txn, record))
    }

    /// Returns the id of the earliest open transaction or unconfirmed abort. If there is none, returns a lower bound for the
    /// id of the next transaction. `id` must be this node's id.
    fn earliest_open(&self, id: NodeId) -> TxnId {
        let next = TxnId {
            coordinator: id,
            epoch: self.epoch.saturating_add(u64::from(self.begun == 0)),
            number: self.begun.saturating_add(1),
        };
        let open = self.open.keys().next().copied().unwrap_or(next);
        open.min(self.unconfirmed.first().unwrap_or(next))
    }

    /// Moves a committed transaction from `open` to `ended`. If `ended` then holds more than `remembered` transactions,
    /// removes the oldest one and returns it.
    fn end(&mut self, txn: TxnId, remembered: usize) -> Option<TxnId> {
        let open = self.open.remove(&txn)?;
        self.ended.insert(txn, open.request);
        if self.ended.len() <= remembered {
            return None;
        }
        let (oldest, request) = self.ended.pop_first()?;
        self.requests.remove(&request);
        self.forgotten = self.forgotten.max(Some(oldest));
        Some(oldest)
    }
}

type Fx<W> = Effects<Commit<W>>;

impl<W: Work> Commit<W> {
    pub(crate) fn begin(
        &mut self,
        config: &Config,
        request: RequestId,
        mode: Mode,
        mut work: Vec<(NodeId, W)>,
        fx: &mut Fx<W>,
    ) {
        if let Some(txn) = self.coordinator.requests.get(&request).copied() {
            return self.on_repeated_begin(config, request, txn, fx);
        }
        work.sort_by_key(|(node, _)| *node);
        let participants: Vec<NodeId> = work.iter().map(|(node, _)| *node).collect();
        let rejection = if !config.are_valid_participants(&participants) {
            Some(Rejection::Invalid)
        } else if self.coordinator.open.len() >= config.max_coordinated {
            Some(Rejection::Busy)
        } else {
            None
        };
        let begun = match rejection {
            Some(_) => None,
            None => self.coordinator.next(config),
        };
        let Some((txn, record)) = begun else {
            let rejection = rejection.unwrap_or(Rejection::Busy);
            return fx.output(Output::Rejected { request, rejection });
        };
        if let Some(record) = record {
            fx.persist(record);
        }
        fx.output(Output::Begun { request, txn });
        for (node, work) in work {
            let participants = participants.clone();
            let prepare = Message::Prepare {
                txn,
                mode,
                participants,
                work,
            };
            if self.coordinator.prompt {
                // The prepare request depends only on the epoch, which is already durable, so it need not wait for the
                // records of other transactions.
                fx.send_before_sync(node, prepare);
            } else {
                fx.send(node, prepare);
            }
        }
        fx.arm(Timer::Votes(txn), config.vote_ticks.clone());
        let open = Open {
            mode,
            request,
            stage: Stage::Voting(participants.iter().copied().collect()),
            participants,
        };
        self.coordinator.open.insert(txn, open);
        self.coordinator.requests.insert(request, txn);
    }

    /// Answers a repeated `Begin` with the existing transaction, and with its outcome if that is known.
    fn on_repeated_begin(
        &mut self,
        config: &Config,
        request: RequestId,
        txn: TxnId,
        fx: &mut Fx<W>,
    ) {
        fx.output(Output::Begun { request, txn });
        let outcome = self.coordinator.final_outcome(config, txn);
        if outcome != Outcome::Unknown {
            fx.output(Output::Finished {
                request,
                txn,
                outcome,
            });
        }
    }

    pub(crate) fn ask(&self, config: &Config, request: RequestId, txn: TxnId, fx: &mut Fx<W>) {
        let outcome = self.coordinator.final_outcome(config, txn);
        fx.output(Output::Finished {
            request,
            txn,
            outcome,
        });
    }

    /// Sends the decision on `txn` to a member that has [inherited](crate::external) it: the member's resource has
    /// prepared `txn`, but the member has no record of it.
    ///
    /// Sends nothing if `txn` is undecided or may have been forgotten. A forgotten transaction may have committed without
    /// this member's acknowledgement, so answering "abort" would be unsafe.
    pub(crate) fn report_outcome(
        &mut self,
        config: &Config,
        to: NodeId,
        txn: TxnId,
        fx: &mut Fx<W>,
    ) {
        if !self.coordinator.was_begun(txn) {
            return self.skip_past(txn, fx);
        }
        let decision = match self.coordinator.outcome(config, txn) {
            Outcome::Committed => Decision::Commit,
            Outcome::Aborted(_) => Decision::Abort,
            Outcome::Unknown => return,
        };
        fx.send(to, Message::Decided { txn, decision });
    }

    /// Handles an inquiry about a transaction that this coordinator has not begun. An earlier node with the same node
    /// id must have begun it, and that node's records are lost.
    ///
    /// This node must neither reuse the transaction id nor presume the outcome. So it treats the transaction's whole
    /// epoch as forgotten, and begins its next transaction in a later epoch.
    fn skip_past(&mut self, txn: TxnId, fx: &mut Fx<W>) {
        let coordinator = &mut self.coordinator;
        (coordinator.epoch, coordinator.begun, coordinator.prompt) = (txn.epoch, 0, false);
        let number = u64::MAX;
        let forgets = Some(TxnId { number, ..txn });
        coordinator.forgotten = coordinator.forgotten.max(forgets);
        fx.persist(Record::Epoch(txn.epoch));
        fx.persist(Record::Ended { txn, forgets });
    }

    pub(crate) fn on_voted(
        &mut self,
        config: &Config,
        from: NodeId,
        txn: TxnId,
        vote: Vote,
        fx: &mut Fx<W>,
    ) {
        if !config.is_member(txn.coordinator) && vote == Vote::Yes {
            return self.on_uncertain(config, from, txn, fx);
        }
        if txn.coordinator != config.id || !self.coordinator.was_begun(txn) {
            return;
        }
        let Some(open) = self.coordinator.open.get_mut(&txn) else {
            if vote == Vote::Yes && !self.coordinator.ended.contains_key(&txn) {
                let decision = Decision::Abort;
                fx.send(from, Message::Decided { txn, decision });
            }
            return;
        };
        match &mut open.stage {
            Stage::Voting(missing) if open.participants.contains(&from) => match vote {
                Vote::No => self.abort(config, txn, Reason::Refused(from), fx),
                Vote::Yes => {
                    missing.remove(&from);
                    if missing.is_empty() {
                        self.commit(config, txn, fx);
                    }
                }
            },
            Stage::Committed(_) if open.participants.contains(&from) => {
                let decision = Decision::Commit;
                fx.send(from, Message::Decided { txn, decision });
            }
            _ => {}
        }
    }

    /// Commits a transaction on which all participants have voted yes, or proposes to commit it in non-blocking mode.
    fn commit(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        self.coordinator.prompt |= self.coordinator.last(config.id) == Some(txn);
        let Some(open) = self.coordinator.open.get_mut(&txn) else {
            return;
        };
        // Log the commit before notifying the caller or the participants, and before proposing to Paxos. Otherwise the
        // coordinator could announce a commit, crash, and then presume an abort.
        fx.persist(Record::Committed {
            txn,
            mode: open.mode,
            request: open.request,
            participants: open.participants.clone(),
        });
        match open.mode {
            Mode::Blocking => {
                fx.disarm(Timer::Votes(txn));
                self.mark_committed(config, txn, fx);
                self.announce_commit(txn, fx);
            }
            Mode::NonBlocking => {
                open.stage = Stage::Proposed;
                self.propose_again(config, txn, fx);
            }
        }
    }

    fn propose_again(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        // Arm a timer to propose again, in case Paxos rejects the proposal as busy or full. In all other cases, Paxos
        // retries by itself.
        fx.arm(Timer::Votes(txn), config.vote_ticks.clone());
        self.propose(config, txn, Decision::Commit, fx);
    }

    /// Applies the decision of Paxos to a transaction that this coordinator has proposed to commit.
    pub(crate) fn on_learned(
        &mut self,
        config: &Config,
        txn: TxnId,
        decision: Decision,
        fx: &mut Fx<W>,
    ) {
        let open = self.coordinator.open.get(&txn);
        let Some(Stage::Proposed) = open.map(|open| &open.stage) else {
            return;
        };
        match decision {
            // The participants learn the commit from Paxos, so the coordinator does not announce it.
            Decision::Commit => {
                fx.disarm(Timer::Votes(txn));
                self.mark_committed(config, txn, fx);
                self.end_if_acknowledged(config, txn, fx);
            }
            Decision::Abort => {
                fx.persist(Record::Abandoned(txn));
                self.abort(config, txn, Reason::Overtaken, fx);
            }
        }
    }

    /// After a restart, proposes again to commit each non-blocking transaction that has a `Committed` record.
    pub(crate) fn resume_proposals(&mut self, config: &Config, fx: &mut Fx<W>) {
        let open = self.coordinator.open.iter();
        let proposed = open.filter(|(_, open)| open.stage == Stage::Proposed);
        let proposed: Vec<TxnId> = proposed.map(|(txn, _)| *txn).collect();
        for txn in proposed {
            self.propose_again(config, txn, fx);
        }
    }

    /// Moves a transaction to the committed stage, and reports the outcome to the caller.
    fn mark_committed(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(open) = self.coordinator.open.get_mut(&txn) else {
            return;
        };
        open.stage = Stage::Committed(config.remaining_members(&open.participants));
        fx.output(Output::Finished {
            request: open.request,
            txn,
            outcome: Outcome::Committed,
        });
    }

    /// Sends the commit decision to all participants.
    fn announce_commit(&self, txn: TxnId, fx: &mut Fx<W>) {
        let decision = Decision::Commit;
        let open = self.coordinator.open.get(&txn);
        for node in open.into_iter().flat_map(|open| &open.participants) {
            fx.send(*node, Message::Decided { txn, decision });
        }
    }

    /// Aborts a transaction that can no longer commit. No record is needed, because the coordinator presumes an abort
    /// for any transaction that it does not know.
    fn abort(&mut self, config: &Config, txn: TxnId, reason: Reason, fx: &mut Fx<W>) {
        let Some(open) = self.coordinator.open.remove(&txn) else {
            return;
        };
        if self.is_abort_final(config, &open) {
            self.finish(txn, open.request, Outcome::Aborted(reason), fx);
        } else {
            self.defer_abort(txn, open.request, reason, fx);
        }
        let decision = Decision::Abort;
        let told = open.participants.into_iter();
        for node in told.filter(|node| reason != Reason::Refused(*node)) {
            fx.send(node, Message::Decided { txn, decision });
        }
        self.propose_abort(config, txn, fx);
        self.propose_earlier_aborts(config, fx);
    }

    pub(crate) fn on_votes_timeout(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        match self.coordinator.stage(txn) {
            Some(Stage::Voting(_)) => self.abort(config, txn, Reason::TimedOut, fx),
            Some(Stage::Proposed) => self.propose_again(config, txn, fx),
            Some(Stage::Committed(_)) => {}
            None => self.propose_abort(config, txn, fx),
        }
    }

    pub(crate) fn on_acknowledged(
        &mut self,
        config: &Config,
        from: NodeId,
        txn: TxnId,
        fx: &mut Fx<W>,
    ) {
        if txn.coordinator != config.id || !self.coordinator.was_begun(txn) {
            return;
        }
        let Some(open) = self.coordinator.open.get_mut(&txn) else {
            // The transaction has already ended, so the participant has missed the `Forget`. Send it again.
            return fx.send(from, Message::Forget { txn });
        };
        if let Stage::Committed(missing) = &mut open.stage {
            missing.remove(&from);
        }
        self.end_if_acknowledged(config, txn, fx);
    }

    /// After a membership change, ends the transactions that waited only for acknowledgements from removed
    /// participants.
    pub(crate) fn end_acknowledged(&mut self, config: &Config, fx: &mut Fx<W>) {
        let open: Vec<TxnId> = self.coordinator.open.keys().copied().collect();
        for txn in open {
            self.end_if_acknowledged(config, txn, fx);
        }
    }

    /// Ends the transaction if all participants that are still members have acknowledged the commit.
    fn end_if_acknowledged(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Some(open) = self.coordinator.open.get_mut(&txn) else {
            return;
        };
        if !matches!(&open.stage, Stage::Committed(missing) if missing.is_empty()) {
            return;
        }
        let (mode, participants) = (open.mode, std::mem::take(&mut open.participants));
        let forgets = self.coordinator.end(txn, config.remembered);
        fx.persist(Record::Ended { txn, forgets });
        // `Forget` is sent only once the `Ended` record is durable. Otherwise a restarted coordinator could wait
        // forever for an acknowledgement from a participant that has forgotten the transaction.
        for node in participants {
            fx.send(node, Message::Forget { txn });
        }
        if mode == Mode::NonBlocking {
            self.release(config, fx);
        }
        self.propose_earlier_aborts(config, fx);
    }

    /// Lets all members drop the Paxos state of the transactions that are over.
    pub(crate) fn release(&self, config: &Config, fx: &mut Fx<W>) {
        let below = self.coordinator.earliest_open(config.id);
        for node in &config.members {
            fx.send(*node, Message::Release { below });
        }
    }
}
