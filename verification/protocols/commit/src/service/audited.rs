//! A wrapper that runs `External` unchanged, and shows each of its steps to an [`Audit`].
//!
//! The clients of a model cannot tell which event has caused an output, because a command may be lost and an output may
//! wait for the disk. The wrapper sees an event together with its effects.

use super::audit::{Audit, Node, Step};
use super::plan::Share;
use super::properties::Violation;
use quorate_commit::{Command, Commit, Durable, Message, Record, Timer, TxnId, Vote, external};
use quorate_machine::{Effects, Event, Machine, NodeId};
use std::convert::identity;
use std::fmt;

pub(crate) struct Config {
    pub(super) external: external::Config,
    /// The number of membership changes so far.
    pub(super) changes: u64,
    /// Whether each received message is also offered to a copy of the node in invalid variants.
    pub(super) probes: bool,
}

/// A node and its audit.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Audited {
    node: Node,
    audit: Audit,
}

/// An output of the node, or a notice of the wrapper. Notices do not wait for the disk.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum Observation {
    Output(external::Output<Share>),
    /// The node has started, after a crash or a membership change. Its resource must report its prepared transactions.
    Started {
        changes: u64,
    },
    /// The node has received a vote of its resource.
    VoteReceived {
        txn: TxnId,
        vote: Vote,
    },
    Violated(Violation),
}

impl Audited {
    pub(super) fn commit(&self) -> &Commit<Share> {
        self.node.commit()
    }

    /// Audits the effects of a step or a start, and passes them on.
    fn finish(
        &mut self,
        config: &Config,
        event: Option<&Event<Node>>,
        mut inner: Effects<Node>,
        fx: &mut Effects<Self>,
    ) {
        let step = Step::new(config, event, &inner, self.node.commit());
        if let Err(violation) = self.audit.check(&step) {
            fx.output_before_sync(Observation::Violated(violation));
        }
        fx.enclose(
            &mut inner,
            identity,
            identity,
            identity,
            Observation::Output,
        );
    }
}

impl Machine for Audited {
    type Config = Config;
    type Command = external::Command<Share>;
    type Message = Message<Share>;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Output = Observation;

    fn apply(durable: &mut Durable, record: &Record) {
        Node::apply(durable, record);
    }

    fn start(config: &Config, durable: &Durable, fx: &mut Effects<Self>) -> Self {
        let changes = config.changes;
        fx.output_before_sync(Observation::Started { changes });
        let mut inner = Effects::new();
        let mut audited = Audited {
            node: Node::start(&config.external, durable, &mut inner),
            audit: Audit::new(&config.external.commit, durable),
        };
        audited.finish(config, None, inner, fx);
        audited
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let event = match event {
            Event::Command(command) => Event::Command(command),
            Event::Receive { from, message } => Event::Receive { from, message },
            Event::Timeout(timer) => Event::Timeout(timer),
        };
        match &event {
            &Event::Command(external::Command::Commit(Command::Prepared { txn, vote })) => {
                fx.output_before_sync(Observation::VoteReceived { txn, vote });
            }
            Event::Receive { from, message } if config.probes => {
                let probed = self
                    .audit
                    .probe(&config.external, &self.node, *from, message);
                if let Err(violation) = probed {
                    fx.output_before_sync(Observation::Violated(violation));
                }
            }
            _ => {}
        }
        let mut inner = Effects::new();
        self.node.step(&config.external, event.clone(), &mut inner);
        self.finish(config, Some(&event), inner, fx);
    }

    fn compact(&self, config: &Config, last: Option<&Record>) -> Vec<Record> {
        self.node.compact(&config.external, last)
    }

    fn backed(to: NodeId, message: &Message<Share>, sender: &Durable) -> bool {
        Node::backed(to, message, sender)
    }
}

pub(super) fn take_over(config: &Config, durable: &Durable, peer: &Durable) -> Vec<Record> {
    external::take_over(&config.external, durable, peer)
}

impl fmt::Debug for Audited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

impl fmt::Debug for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Observation::Output(output) => output.fmt(f),
            Observation::Started { changes } => write!(f, "Started {{ changes: {changes} }}"),
            Observation::VoteReceived { txn, vote } => {
                write!(f, "VoteReceived {{ txn: {txn}, vote: {vote:?} }}")
            }
            Observation::Violated(violation) => violation.fmt(f),
        }
    }
}
