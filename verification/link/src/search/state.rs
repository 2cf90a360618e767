//! The states of a search, and the events between them.
//!
//! A node handles its messages to itself and its timers of zero ticks at once. A crash loses all unsynced records, and
//! the node restarts immediately.

use crate::mapping::Mapped;
use crate::workload::{ConfigOf, MachineOf, Workload};
use crate::{Link, Mapping};
use quorate_machine::{Effects, Environment, Event, Host, Machine, NodeId, Promise, Ticks};
use quorate_model::{Effect, Trace, TraceStep, What};
use quorate_simulator::Random;
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The number of events after which an exchange ends although messages are left. Only a faulty machine needs as many.
const EXCHANGE_EVENTS_MAX: usize = 1000;

#[derive(Clone, Hash)]
struct Node<M: Machine> {
    host: Host<M>,
    surroundings: Surroundings<M>,
}

#[derive(Clone, Hash)]
struct Surroundings<M: Machine> {
    /// The armed timers in the order of their hashes, each with whether it has zero ticks.
    timers: Vec<(M::Timer, bool)>,
    unsynced: VecDeque<Vec<M::Record>>,
    released: Vec<Promise<M>>,
}

impl<M: Machine> Environment<M> for Surroundings<M> {
    fn arm(&mut self, timer: M::Timer, ticks: Ticks) {
        self.disarm(timer);
        let place = self
            .timers
            .partition_point(|one| hash(&one.0) < hash(&timer));
        self.timers.insert(place, (timer, *ticks.end() == 0));
    }

    fn disarm(&mut self, timer: M::Timer) {
        self.timers.retain(|(armed, _)| *armed != timer);
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = M::Record>) {
        self.unsynced.push_back(records.collect());
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.released.push(Promise::Send { to, message });
    }

    fn output(&mut self, output: M::Output) {
        self.released.push(Promise::Output(output));
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn text(value: &dyn Debug) -> String {
    format!("{value:?}")
}

/// A choice of the environment at a node. A number is a place in a list of the state.
#[derive(Clone, Copy)]
pub(crate) enum Choice {
    Deliver(usize),
    Timeout(usize),
    Request,
    Change,
    Sync,
    Crash,
}

/// The state of a group of any protocol, so that the search is compiled once.
pub(crate) trait State {
    fn copy(&self) -> Box<dyn State>;
    /// The hash of the nodes, the pending events and the rules.
    fn contents(&self) -> u64;
    /// The possible choices, each with the place of its node.
    fn choices(&self) -> Vec<(usize, Choice)>;
    /// Lets one event happen. After a departure from the rules, no further event may happen.
    fn take(&mut self, at: usize, choice: Choice) -> Mapped;
    /// Lets the nodes of `side`, which has a bit for each, sync and receive each other's messages until none is left.
    fn exchange(&mut self, side: u8) -> Mapped;
    fn is_quiet(&self) -> bool;
    fn lose_messages(&mut self);
    /// Whether the rules have taken a step.
    fn has_step(&self) -> bool;
    /// See [`Workload::leaders`].
    fn leaders(&self) -> usize;
    /// The recorded events, with the result of the last one.
    fn trace(&self, followed: &Mapped) -> Trace;
}

/// Starts a group with this number of nodes, which records its events if the flag is set.
pub(crate) type Start = fn(u8, bool) -> (Box<dyn State>, Mapped);

pub(crate) fn start<W: Workload>(
    config: fn(NodeId, &[NodeId], Option<Random>) -> ConfigOf<W>,
    nodes: u8,
    is_recorded: bool,
) -> (Box<dyn State>, Mapped) {
    let members = Rc::<[_]>::from_iter((1..=nodes.into()).map(NodeId));
    let configs = members.iter().map(|id| config(*id, &members, None));
    let mut group = Group::<W> {
        configs: Rc::new(configs.collect()),
        nodes: Vec::new(),
        pending: Vec::new(),
        link: Link::new(&members),
        requests: 0,
        steps: is_recorded.then(Vec::new),
        members,
    };
    let started = (0..nodes.into()).try_for_each(|at| group.settle(at, group.boot(at), 0));
    (Box::new(group), started)
}

/// A message, or the answer of an application.
#[derive(Clone)]
struct Pending<M: Machine> {
    /// The hash of the receiver and the event.
    key: u64,
    to: usize,
    event: Rc<Event<M>>,
    /// The number of the recorded step that has caused the event.
    sent_in: usize,
}

/// A node with its hash, which is computed on first use.
type Hashed<M> = Rc<(OnceCell<u64>, Node<M>)>;

#[derive(Clone)]
struct Group<W: Workload> {
    members: Rc<[NodeId]>,
    configs: Rc<Vec<ConfigOf<W>>>,
    nodes: Vec<Hashed<MachineOf<W>>>,
    /// The oldest event comes first.
    pending: Vec<Pending<MachineOf<W>>>,
    link: Link<W::Mapping>,
    requests: u64,
    /// The events so far, if they are recorded.
    steps: Option<Vec<TraceStep>>,
}

impl<W: Workload> State for Group<W> {
    fn copy(&self) -> Box<dyn State> {
        Box::new(self.clone())
    }

    fn contents(&self) -> u64 {
        let nodes = self.nodes.iter();
        let nodes = Vec::from_iter(nodes.map(|node| *node.0.get_or_init(|| hash(&node.1))));
        // A sum ignores the order: small steps try every order, and a large step leaves nothing pending.
        let keys = self.pending.iter().map(|pending| pending.key);
        hash(&(nodes, keys.fold(0, u64::wrapping_add), &self.link))
    }

    fn choices(&self) -> Vec<(usize, Choice)> {
        let pending = self.pending.iter().enumerate();
        let mut choices = Vec::from_iter(pending.map(|(at, one)| (one.to, Choice::Deliver(at))));
        for at in 0..self.nodes.len() {
            let Node { host, surroundings } = self.node(at);
            let timeouts = (0..surroundings.timers.len()).map(Choice::Timeout);
            let others = [
                surroundings.unsynced.front().map(|_| Choice::Sync),
                Some(Choice::Request),
                W::plain_change(&host.machine, &self.members).map(|_| Choice::Change),
                Some(Choice::Crash),
            ];
            let possible = timeouts.chain(others.into_iter().flatten());
            choices.extend(possible.map(|choice| (at, choice)));
        }
        choices
    }

    fn take(&mut self, at: usize, choice: Choice) -> Mapped {
        let (_, mut node) = Rc::unwrap_or_clone(self.nodes.remove(at));
        let (mut event, mut sent_in) = (None, 0);
        match choice {
            Choice::Deliver(place) => {
                let pending = self.pending.remove(place);
                (event, sent_in) = (Some(Rc::unwrap_or_clone(pending.event)), pending.sent_in);
            }
            Choice::Timeout(place) => {
                event = Some(Event::Timeout(node.surroundings.timers.remove(place).0));
            }
            Choice::Request => {
                self.requests += 1;
                let request = W::plain_request(self.requests, &self.members);
                event = Some(Event::Command(request));
            }
            Choice::Change => {
                event = W::plain_change(&node.host.machine, &self.members).map(Event::Command);
            }
            Choice::Sync => {
                let records = node.surroundings.unsynced.pop_front().unwrap_or_default();
                self.begin(at, || What::Sync);
                for record in &records {
                    self.note(|| Effect::Durable(text(record)));
                }
                self.link.synced(self.members[at], &records)?;
                node.host
                    .synced(records.len() as u64, &mut node.surroundings);
            }
            Choice::Crash => {
                let unsynced = node.surroundings.unsynced.iter().flatten();
                self.begin(at, || What::Crash {
                    lost: unsynced.map(|record| text(record)).collect(),
                });
                self.begin(at, || What::Recover);
                return self.settle(at, self.boot(at), 0);
            }
        }
        let noted = node.surroundings.unsynced.len();
        if let Some(event) = event {
            self.begin(at, || what(&event, sent_in));
            node.step(&self.configs[at], event);
        }
        self.settle(at, node, noted)
    }

    fn exchange(&mut self, side: u8) -> Mapped {
        let is_inside = |at: usize| side & (1 << at) != 0;
        let is_deliverable = |pending: &Pending<MachineOf<W>>| match &*pending.event {
            Event::Receive { from, .. } => is_inside(pending.to) && is_inside(place(*from)),
            _ => is_inside(pending.to),
        };
        for _ in 0..EXCHANGE_EVENTS_MAX {
            let must_sync =
                |at: &usize| is_inside(*at) && !self.node(*at).surroundings.unsynced.is_empty();
            if let Some(at) = (0..self.nodes.len()).find(must_sync) {
                self.take(at, Choice::Sync)?;
            } else if let Some(oldest) = self.pending.iter().position(is_deliverable) {
                self.take(self.pending[oldest].to, Choice::Deliver(oldest))?;
            } else {
                break;
            }
        }
        Ok(())
    }

    fn is_quiet(&self) -> bool {
        self.pending.is_empty()
    }

    fn lose_messages(&mut self) {
        self.pending.clear();
    }

    fn has_step(&self) -> bool {
        self.link.taken().values().any(|steps| *steps > 0)
    }

    fn leaders(&self) -> usize {
        W::leaders(self.link.mapping())
    }

    fn trace(&self, followed: &Mapped) -> Trace {
        Trace {
            nodes: self.members.iter().map(NodeId::to_string).collect(),
            reason: followed.as_ref().err().map(ToString::to_string),
            steps: self.steps.clone().unwrap_or_default(),
            in_flight: Vec::new(),
            cycle: None,
        }
    }
}

impl<W: Workload> Group<W> {
    fn boot(&self, at: usize) -> Node<MachineOf<W>> {
        let mut surroundings = Surroundings {
            timers: Vec::new(),
            unsynced: VecDeque::new(),
            released: Vec::new(),
        };
        let (id, config) = (self.members[at], &self.configs[at]);
        let host = Host::start(id, config, self.link.disk(at), &mut surroundings);
        Node { host, surroundings }
    }

    fn node(&self, at: usize) -> &Node<MachineOf<W>> {
        &self.nodes[at].1
    }

    /// Follows what a node has done, lets it handle its own events, and inserts it into the list. The first `noted`
    /// batches of its unsynced records were written by earlier events.
    fn settle(&mut self, at: usize, mut node: Node<MachineOf<W>>, mut noted: usize) -> Mapped {
        let id = self.members[at];
        loop {
            for record in node.surroundings.unsynced.iter().skip(noted).flatten() {
                self.note(|| Effect::Persisted(text(record)));
            }
            noted = node.surroundings.unsynced.len();
            self.link
                .follow(|mapping| mapping.stepped(id, &node.host.machine))?;
            for promise in std::mem::take(&mut node.surroundings.released) {
                self.release(id, promise)?;
            }
            let timers = &mut node.surroundings.timers;
            let immediate = || {
                let place = timers.iter().position(|(_, is_zero)| *is_zero)?;
                Some(Event::Timeout(timers.remove(place).0))
            };
            let Some(event) = node.host.next_own().or_else(immediate) else {
                break;
            };
            match &event {
                Event::Receive { message, .. } => self.note(|| Effect::ReceivedOwn(text(message))),
                _ => self.begin(at, || what(&event, 0)),
            }
            node.step(&self.configs[at], event);
        }
        self.nodes.insert(at, Rc::new((OnceCell::new(), node)));
        Ok(())
    }

    fn release(&mut self, from: NodeId, promise: Promise<MachineOf<W>>) -> Mapped {
        match promise {
            Promise::Send { to, message } => {
                self.note(|| Effect::Sent {
                    to: to.to_string(),
                    message: text(&message),
                });
                self.link.follow(|mapping| mapping.sent(from, &message))?;
                self.add(place(to), Event::Receive { from, message });
            }
            Promise::Output(output) => {
                self.note(|| Effect::Told(text(&output)));
                self.link.follow(|mapping| mapping.output(from, &output))?;
                for answer in W::default().answers(from, &output) {
                    self.add(place(from), Event::Command(answer));
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, to: usize, event: Event<MachineOf<W>>) {
        self.pending.push(Pending {
            key: hash(&(to, &event)),
            to,
            event: Rc::new(event),
            sent_in: self.steps.as_ref().map_or(0, Vec::len),
        });
    }

    /// Records the beginning of a step.
    fn begin(&mut self, at: usize, what: impl FnOnce() -> What) {
        if let Some(steps) = &mut self.steps {
            steps.push(TraceStep {
                at: None,
                node: self.members[at].to_string(),
                what: what(),
                effects: Vec::new(),
                notices: Vec::new(),
                now: None,
                application: None,
            });
        }
    }

    /// Records an effect of the latest step.
    fn note(&mut self, effect: impl FnOnce() -> Effect) {
        if let Some([.., step]) = self.steps.as_deref_mut() {
            step.effects.push(effect());
        }
    }
}

/// As in a simulation, client 0 makes requests, and client 1 passes on the answers of applications.
fn what<M: Machine>(event: &Event<M>, sent_in: usize) -> What {
    match event {
        Event::Receive { from, message } => What::Deliver {
            from: from.to_string(),
            message: text(message),
            sent_in,
            stays: false,
        },
        Event::Command(command) => What::Request {
            client: u8::from(sent_in > 0),
            label: text(command),
        },
        Event::Timeout(timer) => What::Timeout { timer: text(timer) },
    }
}

/// The place of a node in the lists of a search, whose ids begin with 1.
fn place(node: NodeId) -> usize {
    node.0 as usize - 1
}

impl<M: Machine> Node<M> {
    fn step(&mut self, config: &M::Config, event: Event<M>) {
        let Node { host, surroundings } = self;
        host.step(config, event, &mut Effects::new(), surroundings);
    }
}
