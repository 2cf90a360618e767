//! Replicas on a network that the test controls. Every message and record passes through its encoding.

mod compaction;
mod conflicts;
mod copies;
mod exchange;
mod hostile;
mod repairs;
mod requests;

use crate::wire::{from_slice, to_vec};
use crate::{
    Command, Config, Entry, Gossip, Message, Operation, Output, Policy, Record, Refusal, Store,
    Timer, Token, Write, invariants,
};
use bytes::Bytes;
use quorate_machine::{Effects, Event, Machine, NodeId, Promise, TimerEffect};
use std::collections::VecDeque;

const LWW: Policy = Policy::LastWriterWins;

struct Replica {
    config: Config,
    machine: Gossip,
    log: Vec<Record>,
    timers: Vec<Timer>,
}

struct Network {
    replicas: Vec<Replica>,
    in_flight: VecDeque<(u32, u32, Message)>,
    /// The replica whose messages are lost, in both directions.
    isolated: Option<u32>,
    delivered: Vec<Message>,
    outputs: Vec<Output>,
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str, now_ms: u64) -> Write {
    Write::new(bytes(key), Operation::Put(bytes(value)), now_ms)
}

fn replayed<'a>(records: impl IntoIterator<Item = &'a Record>) -> Store {
    let mut store = Store::default();
    for record in records {
        Gossip::apply(&mut store, record);
    }
    store
}

impl Network {
    fn new(nodes: u32) -> Self {
        Network::with(nodes, |_| {})
    }

    fn with(nodes: u32, configure: impl Fn(&mut Config)) -> Self {
        let replica = |id| {
            let mut config = Config::new(NodeId(id), (1..=nodes).map(NodeId), 0);
            configure(&mut config);
            Replica {
                machine: Gossip::start(&config, &Store::default(), &mut Effects::new()),
                config,
                log: Vec::new(),
                timers: vec![Timer::Round],
            }
        };
        Network {
            replicas: (1..=nodes).map(replica).collect(),
            in_flight: VecDeque::new(),
            isolated: None,
            delivered: Vec::new(),
            outputs: Vec::new(),
        }
    }

    fn replica(&mut self, id: u32) -> &mut Replica {
        &mut self.replicas[id as usize - 1]
    }

    fn machine(&self, id: u32) -> &Gossip {
        &self.replicas[id as usize - 1].machine
    }

    fn step(&mut self, id: u32, event: Event<Gossip>) {
        let (replica, mut fx) = (self.replica(id), Effects::new());
        replica.machine.step(&replica.config, event, &mut fx);
        self.take_effects(id, &fx);
    }

    fn take_effects(&mut self, id: u32, fx: &Effects<Gossip>) {
        let replica = self.replica(id);
        let stored = |record| from_slice::<Record>(&to_vec(record)).unwrap();
        replica.log.extend(fx.records().iter().map(stored));
        for effect in fx.timers() {
            let (TimerEffect::Arm(timer, _) | TimerEffect::Disarm(timer)) = effect;
            replica.timers.retain(|armed| armed != timer);
            if matches!(effect, TimerEffect::Arm(..)) {
                replica.timers.push(*timer);
            }
        }
        for promise in fx.promises() {
            match promise {
                Promise::Send { to, message } => {
                    let message = from_slice(&to_vec(message)).unwrap();
                    self.in_flight.push_back((id, to.0, message));
                }
                Promise::Output(output) => self.outputs.push(output.clone()),
            }
        }
    }

    fn restart(&mut self, id: u32) {
        let (replica, mut fx) = (self.replica(id), Effects::new());
        replica.machine = Gossip::start(&replica.config, &replayed(&replica.log), &mut fx);
        replica.timers.clear();
        self.take_effects(id, &fx);
    }

    /// Returns the answer to `command`, if it has one at once.
    fn command(&mut self, id: u32, command: Command) -> Option<Output> {
        assert_eq!(from_slice(&to_vec(&command)).as_ref(), Ok(&command));
        self.outputs.clear();
        self.step(id, Event::Command(command));
        self.outputs.pop()
    }

    fn set_members(&mut self, id: u32, members: &[u32]) {
        let members = members.iter().copied().map(NodeId).collect();
        self.command(id, Command::Members(members));
    }

    fn write(&mut self, id: u32, write: Write) -> Result<Token, Refusal> {
        match self.command(id, Command::Write { id: 0, write }) {
            Some(Output::Written { token, .. }) => Ok(token),
            Some(Output::Refused { reason, .. }) => Err(reason),
            other => panic!("{other:?}"),
        }
    }

    fn put(&mut self, id: u32, key: &str, value: &str, now_ms: u64) -> Token {
        self.write(id, put(key, value, now_ms)).unwrap()
    }

    fn delete(&mut self, id: u32, policy: &Policy, key: &str, now_ms: u64) {
        let write = Write::new(bytes(key), policy.delete(), now_ms);
        self.write(id, write).unwrap();
    }

    fn entry(&self, id: u32, key: &str) -> Entry {
        self.machine(id).store().data().get(key.as_bytes())
    }

    fn read(&self, id: u32, policy: &Policy, key: &str) -> Vec<Bytes> {
        policy.resolve(&self.entry(id, key))
    }

    /// Returns the values of `key`, which must be the same on all replicas.
    fn agreed(&self, policy: &Policy, key: &str) -> Vec<Bytes> {
        let values = self.read(1, policy, key);
        for id in self.ids() {
            assert_eq!(self.read(id, policy, key), values, "replica {id}");
        }
        values
    }

    fn ids(&self) -> impl Iterator<Item = u32> + use<> {
        1..=self.replicas.len() as u32
    }

    fn fire(&mut self, id: u32, timer: Timer) {
        let timers = &mut self.replica(id).timers;
        if timers.contains(&timer) {
            timers.retain(|armed| *armed != timer);
            self.step(id, Event::Timeout(timer));
        }
    }

    /// Delivers the oldest message, and returns false if there is none.
    fn deliver(&mut self) -> bool {
        let Some((from, to, message)) = self.in_flight.pop_front() else {
            return false;
        };
        let is_cut = self.isolated.is_some_and(|id| id == from || id == to);
        if !is_cut && self.ids().any(|id| id == to) {
            self.delivered.push(message.clone());
            let from = NodeId(from);
            self.step(to, Event::Receive { from, message });
        }
        true
    }

    /// Fires each armed timer of each replica, and delivers all resulting messages.
    fn round(&mut self) {
        for timer in [Timer::Push, Timer::Pull, Timer::Round, Timer::Purge] {
            for id in self.ids() {
                self.fire(id, timer);
                while self.deliver() {}
            }
        }
    }

    /// Runs enough rounds for replication and for purging, and checks every replica's state against its log.
    fn settle(&mut self) {
        (0..6).for_each(|_| self.round());
        for replica in &self.replicas {
            assert!(invariants::is_well_formed(replica.machine.store().data()));
            assert_eq!(replayed(&replica.log), *replica.machine.store());
        }
    }

    fn heal(&mut self) {
        self.round();
        self.isolated = None;
        self.settle();
    }

    /// Returns the number of versions in the delivered messages.
    fn delivered_versions(&self) -> usize {
        let versions = |message: &Message| match message {
            Message::Part(part) => part.items.len(),
            _ => 0,
        };
        self.delivered.iter().map(versions).sum()
    }
}
