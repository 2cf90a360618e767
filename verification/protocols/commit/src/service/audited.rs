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
    /// Whether copies of the node are also given invalid messages and late timeouts.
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
    Started,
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
        report(self.audit.check(&step), fx);
        fx.enclose(
            &mut inner,
            identity,
            identity,
            identity,
            Observation::Output,
        );
    }
}

fn report(result: Result<(), Violation>, fx: &mut Effects<Audited>) {
    if let Err(violation) = result {
        fx.output_before_sync(Observation::Violated(violation));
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
        fx.output_before_sync(Observation::Started);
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
        if let Event::Command(external::Command::Commit(Command::Prepared { txn, vote })) = event {
            fx.output_before_sync(Observation::VoteReceived { txn, vote });
        }
        let external = &config.external;
        if let Event::Receive { from, message } = &event
            && config.probes
        {
            report(self.audit.probe(external, &self.node, *from, message), fx);
        }
        let mut inner = Effects::new();
        self.node.step(external, event.clone(), &mut inner);
        self.finish(config, Some(&event), inner, fx);
        if let Event::Command(external::Command::Commit(Command::Done { txn })) = event
            && config.probes
        {
            report(self.audit.probe_finished(external, &self.node, txn), fx);
        }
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
            Observation::Started => f.write_str("Started"),
            Observation::VoteReceived { txn, vote } => {
                write!(f, "VoteReceived {{ txn: {txn}, vote: {vote:?} }}")
            }
            Observation::Violated(violation) => violation.fmt(f),
        }
    }
}
