//! The embedded Paxos machines that decide non-blocking transactions and confirm aborts, one for each coordinator.

use crate::durable::Consensus;
use crate::{Commit, Config, Decision, Durable, Message, Phase, Record, Timer, TxnId, Work};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_paxos as paxos;

type Fx<W> = Effects<Commit<W>>;

/// The request id that this node passes to Paxos with every proposal. A constant suffices, because a node needs at most
/// one pending proposal per transaction.
const REQUEST: u64 = 0;

impl<W: Work> Commit<W> {
    /// The Paxos machine for the transactions of each coordinator.
    pub fn consensus(&self) -> impl Iterator<Item = (NodeId, &paxos::Paxos<TxnId, Decision>)> {
        self.consensus.iter().map(|(node, part)| (*node, part))
    }

    pub(crate) fn recover_consensus(&mut self, config: &Config, durable: &Durable, fx: &mut Fx<W>) {
        for (coordinator, known) in &durable.consensus {
            let mut part = Effects::new();
            let started = Consensus::start(&config.consensus, known, &mut part);
            self.consensus.insert(*coordinator, started);
            embed(*coordinator, &mut part, fx);
        }
    }

    /// Steps the Paxos machine for the transactions of `coordinator`, after creating the machine if it does not exist yet.
    fn step_consensus(
        &mut self,
        config: &Config,
        coordinator: NodeId,
        event: Event<Consensus>,
        fx: &mut Fx<W>,
    ) {
        let mut part = Effects::new();
        let consensus = self.consensus.entry(coordinator).or_insert_with(|| {
            Consensus::start(&config.consensus, &paxos::Durable::default(), &mut part)
        });
        consensus.step(&config.consensus, event, &mut part);
        embed(coordinator, &mut part, fx);
    }

    /// Proposes `decision` to Paxos. If this node already knows what Paxos has decided, it applies that result at once.
    pub(crate) fn propose(
        &mut self,
        config: &Config,
        txn: TxnId,
        decision: Decision,
        fx: &mut Fx<W>,
    ) {
        let command = paxos::Command::Propose {
            request: REQUEST,
            key: txn,
            value: decision,
        };
        self.step_consensus(config, txn.coordinator, Event::Command(command), fx);
        let known = self.consensus.get(&txn.coordinator);
        if known.is_some_and(|part| part.state().is_released(&txn)) {
            self.confirm_abort(config, txn, fx);
            self.on_not_open(txn, fx);
        }
        self.learn(config, txn, fx);
    }

    pub(crate) fn on_consensus(
        &mut self,
        config: &Config,
        from: NodeId,
        message: paxos::Message<TxnId, Decision>,
        fx: &mut Fx<W>,
    ) {
        let txn = *message.key();
        if !config.may_have_coordinated(txn.coordinator) {
            return;
        }
        let is_released = matches!(message, paxos::Message::Released { .. });
        let event = Event::Receive { from, message };
        self.step_consensus(config, txn.coordinator, event, fx);
        if is_released {
            self.confirm_abort(config, txn, fx);
            self.on_not_open(txn, fx);
        }
        self.learn(config, txn, fx);
    }

    pub(crate) fn on_consensus_timeout(
        &mut self,
        config: &Config,
        coordinator: NodeId,
        timer: paxos::Timer,
        fx: &mut Fx<W>,
    ) {
        if self.consensus.contains_key(&coordinator) {
            self.step_consensus(config, coordinator, Event::Timeout(timer), fx);
        }
    }

    /// Applies the decision of Paxos, if this node knows it. The decision is already durable on a majority.
    fn learn(&mut self, config: &Config, txn: TxnId, fx: &mut Fx<W>) {
        let known = self.consensus.get(&txn.coordinator);
        if let Some(decision) = known.and_then(|part| part.decided(&txn).copied()) {
            self.confirm_abort(config, txn, fx);
            self.on_learned(config, txn, decision, fx);
            self.on_decided(txn, decision, fx);
        }
    }

    /// Handles `Release`: the coordinator has no open transaction before `below`. Drops the Paxos state of those
    /// transactions, and aborts each of them for which this node is an uncertain participant.
    pub(crate) fn on_release(&mut self, config: &Config, below: TxnId, fx: &mut Fx<W>) {
        let known = self.consensus.get(&below.coordinator);
        if known.is_some_and(|part| part.state().instances.range(..below).next().is_some()) {
            let release = Event::Command(paxos::Command::Release { below });
            self.step_consensus(config, below.coordinator, release, fx);
        }
        let earlier = self.participant.joined();
        let earlier = earlier.filter(|(txn, part)| {
            txn.coordinator == below.coordinator && *txn < below && part.phase == Phase::Uncertain
        });
        let uncertain: Vec<TxnId> = earlier.map(|(txn, _)| txn).collect();
        for txn in uncertain {
            self.on_not_open(txn, fx);
        }
    }
}

fn embed<W: Work>(coordinator: NodeId, part: &mut Effects<Consensus>, fx: &mut Fx<W>) {
    fx.embed(
        part,
        Record::Consensus,
        Message::Consensus,
        |timer| Timer::Consensus { coordinator, timer },
        // Discard the outputs of Paxos, because `learn` reads the decision from the Paxos state.
        drop,
    );
}

/// Returns the records that merge a peer's Paxos state into this node's Paxos state when the members change. Only Paxos
/// state is merged: the peer's records as a coordinator and as a participant are not copied.
pub fn take_over(config: &Config, durable: &Durable, peer: &Durable) -> Vec<Record> {
    let parts = peer.consensus.iter().flat_map(|(coordinator, theirs)| {
        let ours = durable.consensus.get(coordinator).cloned();
        Consensus::restore(&config.consensus, &ours.unwrap_or_default(), theirs)
    });
    parts.flatten().map(Record::Consensus).collect()
}
