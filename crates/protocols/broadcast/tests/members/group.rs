//! Three members, their disks, a network that does as a random number says, and applications that remember
//! what they have seen. What happens is written down, for scripts.

use quorate_broadcast::{Broadcast, Command, Config, Ledger, Message, Output, Timer, invariants};
use quorate_clocks::{Causality, VectorClock};
use quorate_machine::{Effects, Event, Host, Machine, ManualEnvironment, NodeId, Promise};
use std::collections::BTreeMap;

pub(crate) const MEMBERS: usize = 3;

/// A message by sender and number.
type Name = (NodeId, u64);

/// What an application knows; it survives crashes of its node.
#[derive(Default)]
struct Application {
    /// By position, from 1.
    seen: Vec<Name>,
}

struct Member {
    config: Config,
    disk: Ledger<u64>,
    /// Absent while it is down.
    host: Option<Host<Broadcast<u64>>>,
    env: ManualEnvironment<Broadcast<u64>>,
    application: Application,
}

pub(crate) struct Group {
    members: Vec<Member>,
    network: Vec<(NodeId, NodeId, Message<u64>)>,
    commands: u64,
    /// What the sender's application had seen when it asked for this payload.
    causes: BTreeMap<u64, Vec<Name>>,
    payloads: BTreeMap<Name, u64>,
    clocks: BTreeMap<Name, VectorClock<NodeId>>,
    /// What was written, sent and told since it was last taken.
    pub(crate) happened: Vec<String>,
}

impl Group {
    pub(crate) fn new(batch: usize, window: usize) -> Self {
        let ids = (1..=MEMBERS as u32).map(NodeId);
        let members = ids.clone().map(|id| Member {
            config: Config {
                batch_messages: batch,
                window_messages: window,
                ..Config::new(id, ids.clone())
            },
            disk: Ledger::default(),
            host: None,
            env: ManualEnvironment::default(),
            application: Application::default(),
        });
        let mut group = Group {
            members: members.collect(),
            network: Vec::new(),
            commands: 0,
            causes: BTreeMap::new(),
            payloads: BTreeMap::new(),
            clocks: BTreeMap::new(),
            happened: Vec::new(),
        };
        (0..MEMBERS).for_each(|member| group.start(member));
        group
    }

    pub(crate) fn random_step(&mut self, choice: u32) {
        let member = choice as usize / 16 % MEMBERS;
        let rest = choice as usize / 64;
        match choice % 16 {
            0..=2 => {
                let first = self.commands * 8;
                self.broadcast(member, (first..=first + rest as u64 % 3).collect());
            }
            3..=7 => self.deliver(rest, false),
            8 => self.deliver(rest, true),
            9 if !self.network.is_empty() => {
                self.network.swap_remove(rest % self.network.len());
            }
            10 | 11 => self.fire(member, Timer::Flush),
            12 => self.fire(member, Timer::Repair),
            13 => self.sync(member),
            14 => self.consume(member, rest),
            _ if rest.is_multiple_of(4) => self.crash_or_start(member),
            _ => self.sync(member),
        }
    }

    /// Everybody is up, nothing is lost any more, and applications consume.
    pub(crate) fn heal(&mut self) {
        for member in 0..MEMBERS {
            if self.members[member].host.is_none() {
                self.start(member);
            }
        }
        for _ in 0..200 {
            for member in 0..MEMBERS {
                self.fire(member, Timer::Repair);
            }
            while !self.network.is_empty() {
                self.deliver(0, false);
                for member in 0..MEMBERS {
                    self.fire(member, Timer::Flush);
                    self.sync(member);
                }
            }
            for member in 0..MEMBERS {
                self.sync(member);
                self.consume(member, usize::MAX);
            }
        }
    }

    /// Whether the records that a member would write anew come to what it has, with those before them and without.
    pub(crate) fn check_compacted(&self, member: usize) {
        let this = &self.members[member];
        let Some(host) = &this.host else {
            return;
        };
        let mut all = this.disk.clone();
        for record in this.env.unsynced.iter().flatten() {
            Broadcast::apply(&mut all, record);
        }
        for mut ledger in [Ledger::default(), all] {
            #[allow(deprecated, reason = "the former name must give the same records")]
            let former = host.machine.restate(&this.config, None);
            assert_eq!(former, host.machine.compact(&this.config, None));
            for record in host.machine.compact(&this.config, None) {
                Broadcast::apply(&mut ledger, &record);
            }
            assert_eq!(ledger, *host.machine.ledger());
        }
    }

    /// What has not reached everybody.
    pub(crate) fn unsettled(&self) -> Vec<String> {
        let holds = |member: &Member| member.disk.received().clone();
        let first = holds(&self.members[0]);
        let mut wrong = Vec::new();
        for member in &self.members {
            let id = member.config.id;
            if holds(member) != first {
                wrong.push(format!("{id} holds {:?}, not {first:?}", holds(member)));
            }
            if *member.disk.delivered() != first {
                wrong.push(format!("{id} has delivered {:?}", member.disk.delivered()));
            }
            let total: u64 = first.iter().map(|(_, count)| count).sum();
            if member.application.seen.len() as u64 != total {
                wrong.push(format!(
                    "{id} has told {} of {total}",
                    member.application.seen.len()
                ));
            }
        }
        wrong
    }

    /// How many messages the disk of a member keeps.
    pub(crate) fn kept(&self, member: usize) -> usize {
        let disk = &self.members[member].disk;
        let ids = self.members.iter().map(|member| member.config.id);
        ids.map(|id| disk.kept(id).0).sum()
    }

    /// One message happened before another if it was delivered to the other's sender before that one was
    /// broadcast: as its sender's own order has it, which is part of what is compared elsewhere.
    pub(crate) fn compare_clocks(&self) {
        for (one, clock) in &self.clocks {
            for (other, later) in &self.clocks {
                let before = |first: &Name, second: &Name| {
                    let sender = self.members.iter().find(|m| m.config.id == second.0);
                    let seen = sender.map(|member| &member.application.seen);
                    let place = |name| seen.and_then(|seen| seen.iter().position(|n| n == name));
                    place(first) < place(second)
                };
                let expected = match (before(one, other), before(other, one)) {
                    _ if one == other => Causality::Equal,
                    (true, true) => unreachable!("each before the other"),
                    (true, false) => Causality::Before,
                    (false, true) => Causality::After,
                    (false, false) => Causality::Concurrent,
                };
                assert_eq!(clock.compare(later), expected, "{one:?} and {other:?}");
            }
        }
    }

    pub(crate) fn broadcast(&mut self, member: usize, payloads: Vec<u64>) {
        let seen = self.members[member].application.seen.clone();
        for payload in &payloads {
            self.causes.insert(*payload, seen.clone());
        }
        let id = self.commands;
        self.commands += 1;
        self.step(member, Event::Command(Command::Broadcast { id, payloads }));
    }

    /// The place in the network of the oldest message between two members.
    pub(crate) fn oldest(&self, from: u32, to: u32) -> Option<usize> {
        let mut network = self.network.iter();
        network.position(|(a, b, _)| (a.0, b.0) == (from, to))
    }

    pub(crate) fn lose(&mut self, at: usize) {
        self.network.remove(at);
    }

    /// What the application of a member has seen, in words.
    pub(crate) fn seen(&self, member: usize) -> String {
        let seen = self.members[member].application.seen.iter();
        let seen: Vec<String> = seen
            .map(|(sender, number)| format!("{sender}#{number}"))
            .collect();
        seen.join(" ")
    }

    pub(crate) fn deliver(&mut self, at: usize, again: bool) {
        if self.network.is_empty() {
            return;
        }
        let at = at % self.network.len();
        let (from, to, message) = match again {
            true => self.network[at].clone(),
            false => self.network.remove(at),
        };
        let to = to.0 as usize - 1;
        self.step(to, Event::Receive { from, message });
    }

    pub(crate) fn fire(&mut self, member: usize, timer: Timer) {
        if self.members[member].env.take_timer(timer) {
            self.step(member, Event::Timeout(timer));
        }
    }

    pub(crate) fn consume(&mut self, member: usize, position: usize) {
        let seen = self.members[member].application.seen.len();
        let position = position.min(seen) as u64;
        self.step(member, Event::Command(Command::Consumed { position }));
    }

    fn step(&mut self, member: usize, event: Event<Broadcast<u64>>) {
        let this = &mut self.members[member];
        let Some(host) = &mut this.host else {
            return;
        };
        let (before, written) = (host.machine.clone(), this.env.unsynced.len());
        host.step(&this.config, event, &mut Effects::new(), &mut this.env);
        invariants::step(&before, &host.machine).expect("nothing is taken back");
        invariants::window(&this.config, &before, &host.machine).expect("there was room");
        self.settle(member, written);
    }

    /// Notes what a step did; before it, the records of so many steps were not durable.
    fn settle(&mut self, member: usize, unsynced: usize) {
        let written = self.members[member].env.unsynced.iter().skip(unsynced);
        let written = written.flatten().map(|record| format!("writes {record:?}"));
        self.happened.extend(written);
        self.release(member);
    }

    pub(crate) fn sync(&mut self, member: usize) {
        let this = &mut self.members[member];
        while let Some(records) = this.env.write_oldest(&mut this.disk) {
            if let Some(host) = &mut this.host {
                host.synced(records.len() as u64, &mut this.env);
            }
        }
        self.release(member);
    }

    fn release(&mut self, member: usize) {
        let from = self.members[member].config.id;
        for promise in std::mem::take(&mut self.members[member].env.left) {
            match promise {
                Promise::Send { to, message } => {
                    assert!(Broadcast::backed(to, &message, &self.members[member].disk));
                    self.happened.push(format!("to {to}: {message:?}"));
                    self.network.push((from, to, message));
                }
                Promise::Output(output) => {
                    self.happened.push(format!("tells {output:?}"));
                    self.told(member, output);
                }
            }
        }
    }

    /// The properties, as an application sees them.
    fn told(&mut self, member: usize, output: Output<u64>) {
        match output {
            Output::Delivered(delivery) => {
                for message in delivery.messages() {
                    let name = (message.sender, message.sequence);
                    let payload = *self.payloads.entry(name).or_insert(*message.payload);
                    assert_eq!(
                        payload, *message.payload,
                        "two messages have the number {name:?}"
                    );
                    self.clocks
                        .insert(name, delivery.clock_of(message.sequence));
                    self.delivered(member, message.position, name, payload);
                }
            }
            Output::Stable { sequence } => {
                let id = self.members[member].config.id;
                let disks = self.members.iter().map(|one| (one.config.id, &one.disk));
                assert_eq!(invariants::member_without(id, sequence, disks), None);
            }
            Output::Accepted { .. } | Output::Refused { .. } | Output::Lost { .. } => {}
        }
    }

    fn delivered(&mut self, member: usize, position: u64, name: Name, payload: u64) {
        let seen = &mut self.members[member].application.seen;
        let at = position as usize - 1;
        let earlier = (1..name.1).map(|number| (name.0, number));
        let causes = self.causes[&payload].iter().copied().chain(earlier);
        let is_later = |other: &Name| other.0 == name.0 && other.1 > name.1;
        let violations = invariants::delivery(seen, at, name, causes, is_later);
        assert_eq!(violations, [], "{name:?} at {position}");
    }

    pub(crate) fn crash_or_start(&mut self, member: usize) {
        let this = &mut self.members[member];
        if this.host.is_none() {
            return self.start(member);
        }
        this.host = None;
        this.env = ManualEnvironment::default();
    }

    fn start(&mut self, member: usize) {
        let this = &mut self.members[member];
        let id = this.config.id;
        this.host = Some(Host::start(id, &this.config, &this.disk, &mut this.env));
        self.settle(member, 0);
    }
}
