//! A machine that does what it is told, so that a test can tell it.

use crate::driver::LONG_TURN;
use quorate_machine::{Checkpoint, Effects, Event, Machine, NodeId};
use quorate_transport::wire_by_serde;
use serde::{Deserialize, Serialize};

/// Adds durable numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Toy {
    pub(super) sum: u64,
    gathered: Vec<u64>,
    toil: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Command {
    /// Adds durably, then tells the sum.
    Add(u64),
    /// Adds durably, then pings the node.
    AddAndPing(u64, u32),
    /// Pings the node without waiting for the disk.
    PingNow(u32),
    /// Tells the sum without waiting for the disk.
    TellNow,
    /// Adds durably together with everything gathered in the same turn.
    Gather(u64),
    /// Arms the alarm.
    Arm(u32),
    Disarm,
    /// Arms a timer of zero ticks whenever it fires.
    Spin,
    /// Takes so many long steps, one after the other.
    Toil(u32),
    Panic,
    /// Writes the sum anew: earlier records are not needed.
    Compact,
    /// Adds 0 durably, then sends the message to the node.
    AddAndSend(Message, u32),
}

/// Beyond any number that tests add: the rest is the sum.
pub(super) const SUM: u64 = 1 << 32;
/// The sum is complete.
const COMPLETE: u64 = 1 << 33;
/// The driver has asked for the sum: the rest is it.
const ASKED: u64 = 1 << 34;
/// What follows on it, and says nothing.
const FILLING: u64 = 1 << 35;
/// How often.
pub(super) const FILLINGS: u64 = 3;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Ping(u64),
    Pong(u64),
    /// Like [`Command::Gather`].
    Gather(u64),
    /// Like [`Command::Arm`].
    Arm(u32),
    /// Outputs an alarm without waiting for the disk.
    Alert,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Timer {
    Gather,
    Alarm,
    Spin,
    Toil,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Record(pub(super) u64);

wire_by_serde!(Command, Message, Timer, Record);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Output {
    Started(u64),
    Sum(u64),
    Gathered(usize),
    Alarm,
    Pinged(NodeId, u64),
    Ponged(NodeId, u64),
}

impl Machine for Toy {
    type Config = NodeId;
    type Command = Command;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = u64;
    type Output = Output;

    fn apply(sum: &mut u64, record: &Record) {
        match record.0 {
            COMPLETE | FILLING.. => {}
            compacted @ ASKED..FILLING => *sum = compacted - ASKED,
            compacted @ SUM..COMPLETE => *sum = compacted - SUM,
            number => *sum = sum.wrapping_add(number),
        }
    }

    fn checkpoint(record: &Record) -> Option<Checkpoint> {
        match record.0 {
            COMPLETE => Some(Checkpoint::Completes),
            SUM..COMPLETE => Some(Checkpoint::Begins),
            _ => None,
        }
    }

    fn start(_me: &NodeId, sum: &u64, fx: &mut Effects<Self>) -> Self {
        fx.output(Output::Started(*sum));
        Toy {
            sum: *sum,
            gathered: Vec::new(),
            toil: 0,
        }
    }

    fn step(&mut self, _me: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(command) => self.command(command, fx),
            Event::Receive { from, message } => match message {
                Message::Ping(number) => {
                    fx.output(Output::Pinged(from, number));
                    fx.send(from, Message::Pong(number));
                }
                Message::Pong(number) => fx.output(Output::Ponged(from, number)),
                Message::Gather(number) => self.command(Command::Gather(number), fx),
                Message::Arm(ticks) => self.command(Command::Arm(ticks), fx),
                Message::Alert => fx.output_before_sync(Output::Alarm),
            },
            Event::Timeout(Timer::Gather) => {
                fx.output(Output::Gathered(self.gathered.len()));
                let sum = self.gathered.drain(..).sum();
                self.add(sum, fx);
            }
            Event::Timeout(Timer::Alarm) => fx.output(Output::Alarm),
            Event::Timeout(Timer::Spin) => fx.arm(Timer::Spin, 0..=0),
            Event::Timeout(Timer::Toil) => {
                std::thread::sleep(2 * LONG_TURN);
                self.toil -= 1;
                if self.toil > 0 {
                    fx.arm(Timer::Toil, 0..=0);
                }
            }
        }
    }

    fn compact(&self, _me: &NodeId, last: Option<&Record>) -> Vec<Record> {
        match last.map(|last| last.0) {
            None => vec![Record(ASKED + self.sum)],
            Some(ASKED..FILLING) => vec![Record(FILLING)],
            Some(last) if last + 1 < FILLING + FILLINGS => vec![Record(last + 1)],
            Some(_) => vec![],
        }
    }

    fn waits_for(&self, me: &NodeId, timer: Timer, delayed: &[NodeId]) -> bool {
        timer == Timer::Alarm && delayed.iter().any(|node| node != me)
    }

    fn backed(_to: NodeId, _message: &Message, _sender: &u64) -> bool {
        true
    }
}

impl Toy {
    fn command(&mut self, command: Command, fx: &mut Effects<Self>) {
        match command {
            Command::Add(number) => {
                self.add(number, fx);
                fx.output(Output::Sum(self.sum));
            }
            Command::AddAndPing(number, to) => {
                self.add(number, fx);
                fx.send(NodeId(to), Message::Ping(number));
            }
            Command::AddAndSend(message, to) => {
                self.add(0, fx);
                fx.send(NodeId(to), message);
            }
            Command::PingNow(to) => fx.send_before_sync(NodeId(to), Message::Ping(0)),
            Command::TellNow => fx.output_before_sync(Output::Sum(self.sum)),
            Command::Gather(number) => {
                self.gathered.push(number);
                fx.arm(Timer::Gather, 0..=0);
            }
            Command::Arm(ticks) => fx.arm(Timer::Alarm, ticks..=ticks),
            Command::Disarm => fx.disarm(Timer::Alarm),
            Command::Spin => fx.arm(Timer::Spin, 0..=0),
            Command::Toil(steps) => {
                self.toil = steps;
                fx.arm(Timer::Toil, 0..=0);
            }
            Command::Panic => panic!("as told"),
            Command::Compact => {
                fx.persist(Record(SUM + self.sum));
                fx.persist(Record(COMPLETE));
            }
        }
    }

    fn add(&mut self, number: u64, fx: &mut Effects<Self>) {
        self.sum = self.sum.wrapping_add(number);
        fx.persist(Record(number));
    }
}
