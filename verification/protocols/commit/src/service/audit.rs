//! Checks each step of one node against the promises in the documentation of `quorate_commit`.
//!
//! An audit starts from the node's disk, and then follows its events and effects. So it knows what the node must know,
//! without reading the node's own state. The exception is the state of the embedded Paxos machines, which have their own
//! model.

mod coordinator;
mod participant;

use super::audited;
use super::plan::Share;
use super::properties::{INSTRUCTIONS, INVALID_MESSAGES, Violation};
use coordinator::CoordinatorAudit;
use participant::ParticipantAudit;
use quorate_commit::external::{self, External};
use quorate_commit::{
    Command, Commit, Config, Decision, Durable, Message, Output, Timer, TxnId, Vote,
};
use quorate_machine::{Effects, Event, Machine, NodeId, Promise, Ticks, TimerEffect};
use quorate_paxos::{self as paxos, Paxos};

pub(super) type Node = External<Share>;

type Checked = Result<(), Violation>;

/// A node that is never a member.
const STRANGER: NodeId = NodeId(99);

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Audit {
    coordinator: CoordinatorAudit,
    participant: ParticipantAudit,
}

impl Audit {
    pub(super) fn new(config: &Config, durable: &Durable) -> Self {
        Audit {
            coordinator: CoordinatorAudit::new(config, durable),
            participant: ParticipantAudit::new(durable),
        }
    }

    pub(super) fn check(&mut self, step: &Step<'_>) -> Checked {
        self.coordinator.check(step)?;
        self.participant.check(step)
    }

    /// Checks that `node` would ignore `message` if its sender lacked the required role, or if it were malformed.
    pub(super) fn probe(
        &self,
        config: &external::Config,
        node: &Node,
        from: NodeId,
        message: &Message<Share>,
    ) -> Checked {
        let txn = message.txn();
        let senders = match message {
            Message::Prepare { .. }
            | Message::Decided { .. }
            | Message::Forget { .. }
            | Message::Release { .. } => Some(std::slice::from_ref(&txn.coordinator)),
            Message::Voted { .. } if txn.coordinator != config.commit.id => {
                self.participant.participants(txn)
            }
            Message::Voted { .. } | Message::Acknowledged { .. } => {
                self.coordinator.participants(txn)
            }
            Message::Answered { .. } => self.participant.participants(txn),
            Message::Inquire { .. } | Message::Consensus(_) => None,
        };
        let mut members = config.commit.members.iter().copied();
        let outsider = senders.and_then(|senders| members.find(|id| !senders.contains(id)));
        let senders = outsider.into_iter().chain([STRANGER]);
        let misdirected = senders.map(|from| (from, message.clone()));
        let malformed = malformed(&config.commit, message).into_iter();
        for (from, message) in misdirected.chain(malformed.map(|message| (from, message))) {
            let (mut copy, mut fx) = (node.clone(), Effects::new());
            let event = Event::Receive { from, message };
            copy.step(config, event.clone(), &mut fx);
            Violation::unless(fx.is_empty() && copy == *node, INVALID_MESSAGES, || {
                format!("{} would not ignore {event:?}", config.commit.id)
            })?;
        }
        Ok(())
    }

    /// Checks that `node` keeps nothing of a transaction that it has finished, so that a late timeout has no effect.
    pub(super) fn probe_finished(
        &self,
        config: &external::Config,
        node: &Node,
        txn: TxnId,
    ) -> Checked {
        let mut fx = Effects::new();
        if !self.participant.has(txn) {
            let timeout = Event::Timeout(Timer::Waiting(txn));
            node.clone().step(config, timeout, &mut fx);
        }
        Violation::unless(fx.is_empty(), INSTRUCTIONS, || {
            format!("{} still works on {txn} after `Done`", config.commit.id)
        })
    }
}

/// Returns variants of `message` that no correct member sends to this node.
fn malformed(config: &Config, message: &Message<Share>) -> Vec<Message<Share>> {
    match *message {
        Message::Prepare {
            txn, mode, work, ..
        } => {
            let others = config.members.iter().filter(|id| **id != config.id);
            let lists = [
                others.copied().collect(),
                vec![config.id, config.id],
                vec![config.id, STRANGER],
            ];
            let prepare = |participants| Message::Prepare {
                txn,
                mode,
                participants,
                work,
            };
            lists.map(prepare).into()
        }
        // Before the first membership change, every coordinator is a member.
        Message::Inquire { txn } if config.changes == 0 => {
            let coordinator = STRANGER;
            let txn = TxnId { coordinator, ..txn };
            let (key, value) = (txn, Decision::Abort);
            let decided = paxos::Message::Decided { key, value };
            vec![Message::Inquire { txn }, Message::Consensus(decided)]
        }
        Message::Voted { txn, .. } | Message::Acknowledged { txn }
            if txn.coordinator == config.id =>
        {
            let others = config.members.iter().filter(|id| **id != config.id);
            let foreign = others.map(|&coordinator| TxnId { coordinator, ..txn });
            let (epoch, vote) = (u64::MAX, Vote::Yes);
            let ids = foreign.take(1).chain([TxnId { epoch, ..txn }]);
            ids.flat_map(|txn| [Message::Voted { txn, vote }, Message::Acknowledged { txn }])
                .collect()
        }
        // Participants send each other only yes votes.
        Message::Voted { txn, .. } => vec![Message::Voted {
            txn,
            vote: Vote::No,
        }],
        _ => Vec::new(),
    }
}

/// An event with its effects.
pub(super) struct Step<'a> {
    config: &'a Config,
    changes: u64,
    outlives_member: bool,
    /// `None` for the start of the node.
    event: Option<&'a Event<Node>>,
    fx: &'a Effects<Node>,
    /// The machine after the step.
    after: &'a Commit<Share>,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        config: &'a audited::Config,
        event: Option<&'a Event<Node>>,
        fx: &'a Effects<Node>,
        after: &'a Commit<Share>,
    ) -> Self {
        Step {
            config: &config.external.commit,
            changes: config.changes,
            outlives_member: config.external.outlives_member,
            event,
            fx,
            after,
        }
    }

    /// Fails with `property` unless `holds`. `expected` completes the sentence "the node must …".
    fn require(&self, holds: bool, property: &'static str, expected: &str) -> Checked {
        Violation::unless(holds, property, || {
            let id = self.config.id;
            match self.event {
                Some(event) => format!("after {event:?}, {id} must {expected}"),
                None => format!("at its start, {id} must {expected}"),
            }
        })
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.config.members.contains(&node)
    }

    /// The command of a caller or a resource, if that is the event.
    fn command(&self) -> Option<&'a Command<Share>> {
        match self.event? {
            Event::Command(external::Command::Commit(command)) => Some(command),
            _ => None,
        }
    }

    fn received(&self) -> Option<(NodeId, &'a Message<Share>)> {
        match self.event? {
            Event::Receive { from, message } => Some((*from, message)),
            _ => None,
        }
    }

    fn timeout(&self) -> Option<Timer> {
        match self.event? {
            Event::Timeout(timer) => Some(*timer),
            _ => None,
        }
    }

    fn promises(&self) -> impl Iterator<Item = &'a Promise<Node>> + use<'a> {
        self.fx.immediate().iter().chain(self.fx.promises())
    }

    fn messages(&self) -> impl Iterator<Item = (NodeId, &'a Message<Share>)> + use<'a> {
        self.promises().filter_map(|promise| match promise {
            Promise::Send { to, message } => Some((*to, message)),
            Promise::Output(_) => None,
        })
    }

    fn sends(&self, to: NodeId, message: &Message<Share>) -> bool {
        self.messages().any(|sent| sent == (to, message))
    }

    /// The outputs to callers and to the resource.
    fn outputs(&self) -> impl Iterator<Item = &'a Output<Share>> + use<'a> {
        self.promises().filter_map(|promise| match promise {
            Promise::Output(external::Output::Commit(output)) => Some(output),
            _ => None,
        })
    }

    /// Whether the step has `output`, and does not let it wait for the disk.
    fn outputs_at_once(&self, output: Output<Share>) -> bool {
        let promise = Promise::Output(external::Output::Commit(output));
        self.fx.immediate().contains(&promise)
    }

    /// Whether the step has these outputs, and no other effect.
    fn only_outputs(&self, outputs: &[Output<Share>]) -> bool {
        self.outputs().eq(outputs)
            && self.promises().count() == outputs.len()
            && self.fx.records().is_empty()
            && self.fx.timers().is_empty()
    }

    fn armed(&self) -> impl Iterator<Item = (Timer, &'a Ticks)> + use<'a> {
        self.fx.timers().iter().filter_map(|effect| match effect {
            TimerEffect::Arm(timer, ticks) => Some((*timer, ticks)),
            TimerEffect::Disarm(_) => None,
        })
    }

    /// The node's Paxos machine for the transactions of `coordinator`, after the step.
    fn consensus(&self, coordinator: NodeId) -> Option<&'a Paxos<TxnId, Decision>> {
        let mut all = self.after.consensus();
        all.find_map(|(id, paxos)| (id == coordinator).then_some(paxos))
    }

    /// The decision of Paxos on `txn`, if the node knows it after the step.
    fn agreed(&self, txn: TxnId) -> Option<Decision> {
        self.consensus(txn.coordinator)?.decided(&txn).copied()
    }
}
