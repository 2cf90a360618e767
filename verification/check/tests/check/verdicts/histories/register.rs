//! A register on majorities (Attiya, Bar-Noy and Dolev, "Sharing memory robustly in message-passing systems", 1995).

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Scenario;
use std::collections::{BTreeMap, BTreeSet};

const NODES: u32 = 3;
const REQUESTS: u8 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Design {
    /// Whether an answer has the number of its request. Otherwise all numbers are 0.
    pub(super) names_requests: bool,
    /// Whether lost messages are sent again. Otherwise many requests stay open.
    pub(super) retries: bool,
    /// The written values are below this number.
    pub(super) values: u8,
    /// The mistake of answering a read from the node's own copy.
    pub(super) reads_locally: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Command {
    pub(super) number: u8,
    /// `None` for a read.
    pub(super) write: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Output {
    pub(super) number: u8,
    /// `None` for a write.
    pub(super) read: Option<u8>,
}

pub(super) fn execute(register: &mut u8, command: &Command) -> Output {
    *register = command.write.unwrap_or(*register);
    Output {
        number: command.number,
        read: command.write.is_none().then_some(*register),
    }
}

pub(super) fn answers(command: &Command, output: &Output) -> bool {
    command.number == output.number && command.write.is_none() == output.read.is_some()
}

/// Every second request is a write.
pub(super) fn scenario(design: Design) -> Scenario<Register> {
    let command = |number: u8| Command {
        number: if design.names_requests { number } else { 0 },
        write: (number % 2 == 1).then_some(number % design.values),
    };
    Scenario::new("three nodes", NODES, |me, _| (me, design)).client((1..=REQUESTS).map(command))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Stamped {
    /// A counter, the writer's node, and its operation.
    stamp: (u32, u32, u32),
    value: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Disk {
    stored: Stamped,
    operations: u32,
}

/// An operation's number, and whether it is in its second phase.
type Phase = (u32, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Message {
    Store(Phase, Stamped),
    Stored(Phase, Stamped),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Operation {
    command: Command,
    newest: Stamped,
    replies: BTreeSet<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Register {
    disk: Disk,
    pending: BTreeMap<Phase, Operation>,
}

impl Register {
    fn begin(&mut self, phase: Phase, command: Command, newest: Stamped, fx: &mut Effects<Self>) {
        let operation = Operation {
            command,
            newest,
            replies: BTreeSet::new(),
        };
        operation.send(phase, fx);
        self.pending.insert(phase, operation);
    }

    fn end(&mut self, phase: Phase, me: NodeId, fx: &mut Effects<Self>) {
        let operation = self.pending.remove(&phase).expect("the phase is pending");
        let ((number, is_second), command) = (phase, operation.command);
        let mut newest = operation.newest;
        if is_second {
            return fx.output(execute(&mut newest.value, &command));
        }
        if let Some(value) = command.write {
            let stamp = (newest.stamp.0 + 1, me.0, number);
            newest = Stamped { stamp, value };
        }
        self.begin((number, true), command, newest, fx);
    }
}

impl Operation {
    fn send(&self, phase: Phase, fx: &mut Effects<Register>) {
        for node in (1..=NODES).map(NodeId) {
            fx.send(node, Message::Store(phase, self.newest));
        }
    }
}

impl Machine for Register {
    type Config = (NodeId, Design);
    type Command = Command;
    type Message = Message;
    type Timer = ();
    type Record = Disk;
    type Durable = Disk;
    type Output = Output;

    fn apply(durable: &mut Disk, record: &Disk) {
        *durable = *record;
    }

    fn start(_: &Self::Config, durable: &Disk, _: &mut Effects<Self>) -> Self {
        Register {
            disk: *durable,
            pending: BTreeMap::new(),
        }
    }

    fn step(&mut self, config: &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let may_arm = !matches!(event, Event::Receive { .. });
        match event {
            Event::Command(command) if config.1.reads_locally && command.write.is_none() => {
                fx.output(execute(&mut self.disk.stored.value, &command));
            }
            Event::Command(command) => {
                self.disk.operations += 1;
                fx.persist(self.disk);
                let phase = (self.disk.operations, false);
                self.begin(phase, command, Stamped::default(), fx);
            }
            Event::Receive { from, message } => match message {
                Message::Store(phase, stamped) => {
                    if stamped > self.disk.stored {
                        self.disk.stored = stamped;
                        fx.persist(self.disk);
                    }
                    fx.send(from, Message::Stored(phase, self.disk.stored));
                }
                Message::Stored(phase @ (_, is_second), stamped) => {
                    let Some(operation) = self.pending.get_mut(&phase) else {
                        return;
                    };
                    if !is_second {
                        operation.newest = operation.newest.max(stamped);
                    }
                    operation.replies.insert(from);
                    if operation.replies.len() > NODES as usize / 2 {
                        self.end(phase, config.0, fx);
                    }
                }
            },
            Event::Timeout(()) => {
                for (phase, operation) in &self.pending {
                    operation.send(*phase, fx);
                }
            }
        }
        if may_arm && config.1.retries && !self.pending.is_empty() {
            fx.arm((), 20..=40);
        }
    }

    fn backed(_: NodeId, _: &Message, _: &Disk) -> bool {
        true
    }
}
