//! Two-phase commit for a resource that can outlive its member, such as a database on another machine.
//!
//! [`Commit`] presumes the outcome of a transaction in two cases, which the next two sections describe. That is safe only
//! if a resource is lost together with its member's disk. [`External`] wraps `Commit`, and presumes nothing in these
//! cases. Both machines use the same messages and records, so a cluster can mix them.
//!
//! Because it presumes no commit, [`External`] passes an abort that it learns to the resource at once, and logs no refusal for
//! it. So a stalled disk keeps the resource's locks only if the member aborts on its own, after an inquiry before its vote.
//!
//! # Inherited transactions
//!
//! A transaction is *inherited* if the resource has prepared it, but the node has no record of it. [`Commit`] aborts an
//! inherited transaction, because the node cannot have sent a yes vote. But an earlier member that used the same resource
//! may have voted yes, so the transaction may be committed. [`External`] therefore asks all members for the decision. It
//! accepts only the following answers, which are never guesses:
//!
//! - the coordinator's decision, which it gives only while it still knows the outcome;
//! - a commit from any participant. An abort from a participant is ignored, because a participant also answers abort
//!   for a commit that it has forgotten;
//! - the decision of consensus.
//!
//! Properties: *a resource gets the decision that its node learns, and no other*; *every prepared resource receives a
//! decision*.
//!
//! A resource must not report prepared transactions that another cluster has left in it, because transaction ids are
//! unique only within one cluster. The crate `quorate-transactions` tags a cluster's transactions to recognise them.
//!
//! # Orphaned transactions
//!
//! A blocking transaction is *orphaned* if its coordinator is no longer a member. [`Commit`] commits it if all
//! remaining participants have voted yes. That is unsafe here: the coordinator may have aborted the transaction in its
//! own resource, and that resource still exists. So [`External`] accepts only a decision that another participant knows.
//!
//! [`External`] also remembers that an orphaned transaction has committed. A new member may later take over the removed
//! coordinator's resource, and will then ask for the decision.
//!
//! Property: *a participant keeps a commit while another member may ask for it*.
//!
//! # Resolution
//!
//! An inherited or orphaned transaction stays prepared until a member answers with the decision. Meanwhile, the node
//! reports it as [`Output::Unresolved`]. An operator can inspect the other resources, and decide the transaction with
//! [`Command::Resolve`]. The XA standard calls this a heuristic decision. If the operator has to guess, the transaction may
//! commit in one resource and abort in another, so the checker does not require agreement (AC1) for it.

use crate::participant::notify_resource_at_once;
use crate::{Commit, Decision, Durable, Message, Mode, Phase, Record, Timer, TxnId, Vote, Work};
use quorate_machine::{Effects, Event, Machine, NodeId, Remains, Repair};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::identity;
use std::fmt;
use std::hash::{Hash, Hasher};

/// The configuration of one node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The configuration of the wrapped machine.
    pub commit: crate::Config,
    /// Whether the resource can survive the loss of this node. If false, the machine behaves exactly like [`Commit`].
    pub outlives_member: bool,
}

impl Config {
    /// The configuration for a resource that can outlive its member.
    pub fn new(commit: crate::Config) -> Self {
        Config {
            commit,
            outlives_member: true,
        }
    }
}

/// A request from a caller, a resource or an operator.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Command<W> {
    /// A command of the wrapped machine.
    Commit(crate::Command<W>),
    /// Decides a transaction that was reported as [`Output::Unresolved`]. The command is ignored if the node has
    /// learned the decision in the meantime. The machine cannot verify the operator's decision, and other participants
    /// may adopt it. After a crash, the transaction may be reported as unresolved again.
    ///
    /// Properties: *Resolve ends Unresolved*; *a resource gets the decision that its node learns, and no other*.
    Resolve { txn: TxnId, decision: Decision },
}

/// An output to a caller, a resource or an operator.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output<W> {
    /// An output of the wrapped machine.
    Commit(crate::Output<W>),
    /// The resource has prepared this transaction, and no member has answered with its decision. The output is repeated
    /// until the resource is instructed to commit or abort.
    ///
    /// Property: *Unresolved is reported exactly while the decision is unknown*.
    Unresolved { txn: TxnId },
}

/// One node whose resource can outlive it. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct External<W> {
    commit: Commit<W>,
    /// The transactions for which the resource has received a prepare request since the last restart, and has not voted
    /// yet. This set distinguishes an expected yes vote from a report of work that an earlier member left prepared.
    awaited: BTreeSet<TxnId>,
    /// The transactions that the resource has prepared, but of which the node has no record. Each maps to its decision,
    /// if known. This map is not logged, because the resource reports the transactions again after a restart.
    inherited: BTreeMap<TxnId, Option<Decision>>,
}

type Fx<W> = Effects<Commit<W>>;

impl<W: Work> External<W> {
    /// The wrapped machine.
    pub fn commit(&self) -> &Commit<W> {
        &self.commit
    }

    /// Handles an event like the wrapped machine, but never presumes the outcome of an inherited or orphaned transaction.
    /// The module's introduction defines both terms.
    ///
    /// Returns the id of an inherited or orphaned transaction if its timer fired and its decision is still unknown.
    /// `step` reports that transaction as unresolved.
    fn step_without_presumptions(
        &mut self,
        config: &crate::Config,
        event: Event<Commit<W>>,
        fx: &mut Fx<W>,
    ) -> Option<TxnId> {
        match event {
            Event::Command(crate::Command::Prepared { txn, vote }) => {
                let is_own = self.awaited.remove(&txn) || self.phase(txn).is_some();
                if is_own || vote == Vote::No {
                    self.commit.step(config, event, fx);
                } else {
                    self.inherit(config, txn, fx);
                }
            }
            Event::Command(crate::Command::Done { txn })
                if matches!(self.inherited.get(&txn), Some(Some(_))) =>
            {
                self.inherited.remove(&txn);
                fx.disarm(Timer::Waiting(txn));
            }
            Event::Timeout(Timer::Waiting(txn)) if self.inherited.contains_key(&txn) => {
                self.retry_inherited(config, txn, fx);
                return self.is_undecided(txn).then_some(txn);
            }
            Event::Timeout(Timer::Waiting(txn)) if self.is_uncertain_orphan(config, txn) => {
                self.ask_participants(config, txn, fx);
                fx.arm(Timer::Waiting(txn), config.patience_ticks.clone());
                return Some(txn);
            }
            Event::Timeout(Timer::Waiting(txn)) if self.keeps_commit(config, txn) => {}
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            event => self.commit.step(config, event, fx),
        }
        None
    }

    fn receive(
        &mut self,
        config: &crate::Config,
        from: NodeId,
        message: Message<W>,
        fx: &mut Fx<W>,
    ) {
        let txn = message.txn();
        let answer = match message {
            // Drop the vote or inquiry: this node is uncertain about a blocking transaction whose coordinator was
            // removed. From these messages, the wrapped machine could learn that all remaining participants are
            // uncertain. It would then commit, although the removed coordinator may have aborted.
            Message::Voted { .. } | Message::Inquire { .. }
                if self.is_uncertain_orphan(config, txn) =>
            {
                return;
            }
            Message::Answered { .. } if self.keeps_commit(config, txn) => return,
            Message::Decided { decision, .. } if from == txn.coordinator => Some(decision),
            Message::Answered { decision, .. } if decision == Decision::Commit => Some(decision),
            _ => None,
        };
        let answer = answer.filter(|_| config.is_member(from));
        let event = Event::Receive { from, message };
        self.commit.step(config, event, fx);
        if self.phase(txn) == Some(Phase::Preparing) {
            self.awaited.insert(txn);
        }
        if let Some(decision) = answer.or_else(|| self.consensus_decision(txn)) {
            self.decide_inherited(txn, decision, fx);
        }
    }

    /// Handles an inherited transaction: the resource reports it as prepared, but the node has no record of it and has
    /// not asked the resource to prepare it since the last restart.
    fn inherit(&mut self, config: &crate::Config, txn: TxnId, fx: &mut Fx<W>) {
        // Refuse the transaction durably. Otherwise a delayed prepare request could get a yes vote after the resource
        // has undone the work.
        self.commit.refuse(txn, fx);
        self.inherited.entry(txn).or_default();
        self.retry_inherited(config, txn, fx);
    }

    /// Asks for the decision on a transaction in `self.inherited`. If the decision is already known, repeats it to the
    /// resource instead.
    fn retry_inherited(&mut self, config: &crate::Config, txn: TxnId, fx: &mut Fx<W>) {
        // A removed coordinator cannot finish its transaction, so propose to abort. Do this only if a Paxos instance
        // exists for the transaction, which shows that the transaction is non-blocking.
        if self.is_undecided(txn) && !config.is_member(txn.coordinator) && self.is_proposed(txn) {
            self.commit.propose(config, txn, Decision::Abort, fx);
        }
        let known = self.inherited.get(&txn).copied().flatten();
        if let Some(decision) = known.or_else(|| self.consensus_decision(txn)) {
            self.inherited.insert(txn, Some(decision));
            notify_resource_at_once(txn, decision, fx);
            return fx.arm(Timer::Waiting(txn), config.repeat_ticks.clone());
        }
        let is_asked = |node: &&NodeId| **node != config.id || **node == txn.coordinator;
        for node in config.members.iter().filter(is_asked) {
            fx.send(*node, Message::Inquire { txn });
        }
        fx.arm(Timer::Waiting(txn), config.patience_ticks.clone());
    }

    fn decide_inherited(&mut self, txn: TxnId, decision: Decision, fx: &mut Fx<W>) {
        if self.is_undecided(txn) {
            self.inherited.insert(txn, Some(decision));
            notify_resource_at_once(txn, decision, fx);
        }
    }

    fn resolve(&mut self, config: &crate::Config, txn: TxnId, decision: Decision, fx: &mut Fx<W>) {
        self.decide_inherited(txn, decision, fx);
        if self.is_uncertain_orphan(config, txn) {
            self.commit.on_decided(txn, decision, fx);
        }
    }

    fn ask_participants(&self, config: &crate::Config, txn: TxnId, fx: &mut Fx<W>) {
        for node in self.commit.lagging_participants(config, txn) {
            fx.send(node, Message::Inquire { txn });
        }
    }

    fn phase(&self, txn: TxnId) -> Option<Phase> {
        self.commit.participant.phase(txn)
    }

    /// Whether `txn` is in `self.inherited` and has no known decision yet.
    fn is_undecided(&self, txn: TxnId) -> bool {
        self.inherited.get(&txn) == Some(&None)
    }

    fn is_proposed(&self, txn: TxnId) -> bool {
        let consensus = self.commit.consensus.get(&txn.coordinator);
        consensus.is_some_and(|known| known.state().instances.contains_key(&txn))
    }

    /// The decision of consensus, if this node knows it.
    fn consensus_decision(&self, txn: TxnId) -> Option<Decision> {
        let consensus = self.commit.consensus.get(&txn.coordinator)?;
        consensus.decided(&txn).copied()
    }

    /// Returns this node's phase in `txn` if the transaction is orphaned: its mode is blocking and its coordinator was
    /// removed.
    fn orphan_phase(&self, config: &crate::Config, txn: TxnId) -> Option<Phase> {
        let part = self.commit.participant.part(txn)?;
        let is_orphaned = part.mode == Mode::Blocking && !config.is_member(txn.coordinator);
        is_orphaned.then_some(part.phase)
    }

    fn is_uncertain_orphan(&self, config: &crate::Config, txn: TxnId) -> bool {
        self.orphan_phase(config, txn) == Some(Phase::Uncertain)
    }

    /// Returns whether this node should keep the commit of `txn`, to answer later inquiries. This applies if the
    /// transaction's coordinator was removed, the mode is blocking, and this node's resource has committed.
    ///
    /// Returns false if the node holds more than `config.remembered` transactions as a participant, so that kept
    /// commits leave room for new transactions.
    fn keeps_commit(&self, config: &crate::Config, txn: TxnId) -> bool {
        let done = Phase::Decided {
            decision: Decision::Commit,
            done: true,
        };
        self.orphan_phase(config, txn) == Some(done)
            && self.commit.participant.joined().len() <= config.remembered
    }
}

impl<W: Work> Machine for External<W> {
    type Config = Config;
    type Command = Command<W>;
    type Message = Message<W>;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Output = Output<W>;

    fn apply(durable: &mut Durable, record: &Record) {
        Commit::<W>::apply(durable, record);
    }

    fn start(config: &Config, durable: &Durable, fx: &mut Effects<Self>) -> Self {
        let mut inner = Effects::new();
        let node = External {
            commit: Commit::recover(&config.commit, durable, config.outlives_member, &mut inner),
            awaited: BTreeSet::new(),
            inherited: BTreeMap::new(),
        };
        // After a restart, ask the other participants at once about each undecided blocking transaction whose coordinator
        // was removed. Their answers can then arrive before the first timeout, at which the node reports the transaction
        // as unresolved.
        for txn in durable.votes.keys() {
            if config.outlives_member && node.is_uncertain_orphan(&config.commit, *txn) {
                node.ask_participants(&config.commit, *txn, &mut inner);
            }
        }
        fx.enclose(&mut inner, identity, identity, identity, Output::Commit);
        node
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let mut inner = Effects::new();
        let event = match event {
            Event::Command(Command::Resolve { txn, decision }) => {
                // Without `outlives_member`, the participants decide by themselves and report nothing as unresolved.
                if config.outlives_member {
                    self.resolve(&config.commit, txn, decision, &mut inner);
                }
                None
            }
            Event::Command(Command::Commit(command)) => Some(Event::Command(command)),
            Event::Receive { from, message } => Some(Event::Receive { from, message }),
            Event::Timeout(timer) => Some(Event::Timeout(timer)),
        };
        let unresolved = event.and_then(|event| {
            if config.outlives_member {
                return self.step_without_presumptions(&config.commit, event, &mut inner);
            }
            self.commit.step(&config.commit, event, &mut inner);
            None
        });
        fx.enclose(&mut inner, identity, identity, identity, Output::Commit);
        if let Some(txn) = unresolved {
            // Emit `Unresolved` without waiting for the disk, so that it cannot arrive after the transaction's decision.
            // Decisions reach the resource without waiting too.
            fx.output_before_sync(Output::Unresolved { txn });
        }
    }

    fn compact(&self, config: &Config, last: Option<&Record>) -> Vec<Record> {
        self.commit.compact(&config.commit, last)
    }

    fn backed(to: NodeId, message: &Message<W>, sender: &Durable) -> bool {
        Commit::backed(to, message, sender)
    }

    fn repair(
        config: &Config,
        own: Remains<'_, Record>,
        peers: Vec<Remains<'_, Record>>,
    ) -> Repair<Record> {
        Commit::<W>::repair(&config.commit, own, peers)
    }
}

/// [`take_over`](crate::take_over) for this machine's configuration.
pub fn take_over(config: &Config, durable: &Durable, peer: &Durable) -> Vec<Record> {
    crate::take_over(&config.commit, durable, peer)
}

/// Gives `Output::Commit(output)` the same hash as `output`. The plain [`Commit`] machine can therefore replay the event
/// log of a node whose `outlives_member` was false, and get the same hashes.
impl<W: Hash> Hash for Output<W> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Output::Commit(output) => output.hash(state),
            Output::Unresolved { txn } => ("unresolved", txn).hash(state),
        }
    }
}

impl<W: fmt::Debug> fmt::Debug for Output<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Commit(output) => output.fmt(f),
            Output::Unresolved { txn } => write!(f, "Unresolved {{ txn: {txn} }}"),
        }
    }
}

impl<W: fmt::Debug> fmt::Debug for Command<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Commit(command) => command.fmt(f),
            Command::Resolve { txn, decision } => {
                write!(f, "Resolve {{ txn: {txn}, decision: {decision:?} }}")
            }
        }
    }
}
