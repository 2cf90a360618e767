//! Aborts that stay true if their coordinator is removed.
//!
//! Uncertain participants commit a blocking transaction whose coordinator was removed (`termination.rs`). So a coordinator
//! that [can be removed](Config::is_removable) *confirms* an abort before it reports it: it proposes the abort to Paxos, and
//! waits until a majority has stored it. Every later member takes over the Paxos state of a majority, and so finds it there. The
//! participants get the abort at once, and a commit involves no Paxos.
//!
//! A restarted coordinator does not know which transactions it has lost. It confirms their aborts together, under the
//! last possible id of its epoch, once none of the earlier transactions is open.
//!
//! Only the coordinator proposes for a blocking transaction, and only after it has aborted. So any Paxos state shows the
//! abort, and the participants need no further round.
//!
//! Unconfirmed aborts never stop other transactions. If too many wait, the oldest are reported as unknown, and confirmed
//! together like those of a restart.
//!
//! Property: *a reported outcome is true*.

use crate::{
    Commit, Config, Coordinator, Decision, Mode, Open, Outcome, Output, Phase, Reason, RequestId,
    Timer, TxnId, Work,
};
use quorate_machine::{Effects, NodeId};
use std::collections::BTreeMap;

type Fx<W> = Effects<Commit<W>>;

/// The most aborts that wait for their own confirmation.
const UNCONFIRMED_MAX: usize = 4096;

/// The aborts that a majority is not known to have stored yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Unconfirmed {
    /// The aborts of this incarnation, each with its report.
    own: BTreeMap<TxnId, (RequestId, Reason)>,
    /// The id that stands for all transactions of earlier epochs.
    earlier: Option<TxnId>,
}

impl Unconfirmed {
    /// The lowest id whose Paxos state must not be released.
    pub(crate) fn first(&self) -> Option<TxnId> {
        self.own.keys().take(1).chain(&self.earlier).min().copied()
    }

    pub(crate) fn covers(&self, txn: TxnId) -> bool {
        self.own.contains_key(&txn) || Some(txn) <= self.earlier
    }
}

impl Coordinator {
    /// Whether a transaction that began before this node's last start, and of which it has no record, is aborted for good.
    /// Until then, the participants may still commit it if this node is removed.
    pub fn has_confirmed_earlier_aborts(&self) -> bool {
        self.unconfirmed.earlier.is_none()
    }
}

/// An id above all transactions that `coordinator` begins up to `epoch`.
fn end_of_epoch(coordinator: NodeId, epoch: u64) -> TxnId {
    TxnId {
        coordinator,
        epoch,
        number: u64::MAX,
    }
}

impl<W: Work> Commit<W> {
    /// Whether the participants may ever commit without their coordinator.
    fn may_presume_commits(&self, config: &Config) -> bool {
        config.is_removable && !self.aborts_at_once
    }

    /// Whether no removal of this coordinator can make the participants commit `open`.
    pub(crate) fn is_abort_final(&self, config: &Config, open: &Open) -> bool {
        !self.may_presume_commits(config)
            || open.mode == Mode::NonBlocking
            || open.participants == [config.id]
    }

    /// At a start, notes that the aborts of earlier incarnations are not confirmed.
    pub(crate) fn doubt_earlier_aborts(&mut self, config: &Config) {
        let epoch = self.coordinator.epoch();
        if epoch > 0 && self.may_presume_commits(config) {
            self.coordinator.unconfirmed.earlier = Some(end_of_epoch(config.id, epoch));
        }
    }

    /// Keeps the report of an abort until it is confirmed.
    pub(crate) fn defer_abort(
        &mut self,
        txn: TxnId,
        request: RequestId,
        reason: Reason,
        fx: &mut Fx<W>,
    ) {
        let own = &mut self.coordinator.unconfirmed.own;
        own.insert(txn, (request, reason));
        if own.len() > UNCONFIRMED_MAX
            && let Some((oldest, (request, _))) = own.pop_first()
        {
            if !self.coordinator.unconfirmed.covers(oldest) {
                let epoch = self.coordinator.end_epoch();
                self.coordinator.unconfirmed.earlier = Some(end_of_epoch(txn.coordinator, epoch));
            }
            self.finish(oldest, request, Outcome::Unknown, fx);
        }
    }

    /// Proposes to abort all transactions of earlier epochs, unless one of them is committed or may still commit.
    pub(crate) fn propose_earlier_aborts(&mut self, config: &Config, fx: &mut Fx<W>) {
        if let Some(earlier) = self.coordinator.unconfirmed.earlier
            && self.coordinator.open().next().map(|(txn, _)| txn > earlier) != Some(false)
        {
            self.propose_abort(config, earlier, fx);
        }
    }

    /// Proposes an unconfirmed abort, and arms a timer to do so again in case Paxos is busy or full.
    pub(crate) fn propose_abort(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Unconfirmed { own, earlier } = &self.coordinator.unconfirmed;
        let is_own = own.contains_key(&txn);
        if !is_own && *earlier != Some(txn) {
            return;
        }
        fx.arm(Timer::Votes(txn), config.vote_ticks.clone());
        // A commit that a participant has not acknowledged holds back the release. Leave room for non-blocking transactions.
        let paxos = self.consensus.get(&config.id);
        let keys = paxos.map_or(0, |paxos| paxos.state().instances.len());
        if !is_own || keys < config.consensus.keys_max.div_ceil(2) {
            self.propose(config, txn, Decision::Abort, fx);
        } else if self.coordinator.unconfirmed.first() == Some(txn) {
            self.release(config, fx);
        }
    }

    /// Confirms the abort of `txn`, which Paxos has decided or released.
    pub(crate) fn confirm_abort(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let Unconfirmed { own, earlier } = &mut self.coordinator.unconfirmed;
        if let Some((request, reason)) = own.remove(&txn) {
            self.finish(txn, request, Outcome::Aborted(reason), fx);
        } else if earlier.take_if(|earlier| *earlier == txn).is_some() {
            fx.disarm(Timer::Votes(txn));
        } else {
            return;
        }
        self.release(config, fx);
    }

    /// Reports `outcome` for an aborted transaction, and forgets its request.
    pub(crate) fn finish(
        &mut self,
        txn: TxnId,
        request: RequestId,
        outcome: Outcome,
        fx: &mut Fx<W>,
    ) {
        self.coordinator.requests.remove(&request);
        fx.disarm(Timer::Votes(txn));
        fx.output(Output::Finished {
            request,
            txn,
            outcome,
        });
    }

    /// At the first start without a coordinator, aborts its blocking transactions that have left Paxos state.
    ///
    /// A later membership change could bring the state of an abort that only a minority had stored. By then, others may have
    /// committed because this node was uncertain. So the node raises its mark to the end of that epoch, and does not look again.
    pub(crate) fn adopt_aborts_of_removed(&mut self, config: &Config, fx: &mut Fx<W>) {
        if !self.may_presume_commits(config) {
            return;
        }
        let marks = self.participant.latest();
        let orphans = self.participant.joined().filter(|(txn, part)| {
            (part.mode, part.phase) == (Mode::Blocking, Phase::Uncertain)
                && !config.is_member(txn.coordinator)
                && marks.get(&txn.coordinator).map(|mark| mark.number) != Some(u64::MAX)
        });
        let orphans = Vec::from_iter(orphans.map(|(txn, _)| txn));
        for &txn in &orphans {
            if self.has_stored_abort(txn) {
                self.on_decided(txn, Decision::Abort, fx);
            }
        }
        for txn in orphans {
            if let Some(mark) = self.participant.latest().get(&txn.coordinator) {
                self.refuse(end_of_epoch(mark.coordinator, mark.epoch), fx);
            }
        }
    }

    fn has_stored_abort(&self, txn: TxnId) -> bool {
        self.consensus.get(&txn.coordinator).is_some_and(|paxos| {
            let mut keys = paxos.state().instances.range(txn..).map(|(key, _)| key);
            paxos.state().is_released(&txn) || keys.any(|key| *key == txn || key.number == u64::MAX)
        })
    }
}
