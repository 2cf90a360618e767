//! The states of a search, and the events between them.
//!
//! A node handles its messages to itself and its timers of zero ticks at once. A crash loses all unsynced records, and
//! the node restarts immediately.

use super::Bounds;
use crate::mapping::Mapped;
use crate::workload::{ConfigOf, MachineOf, Workload};
use crate::{Link, Mapping};
use quorate_machine::{Effects, Environment, Event, Host, Machine, NodeId, Promise, Ticks};
use std::cell::OnceCell;
use std::collections::VecDeque;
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

/// A choice of the environment at a node. A number is a place in a list of the state.
#[derive(Clone, Copy)]
pub(super) enum Choice {
    Deliver(usize),
    Timeout(usize),
    Request,
    Change,
    Sync,
    Crash,
}

pub(super) struct Group<W: Workload> {
    pub(super) members: Vec<NodeId>,
    pub(super) configs: Vec<ConfigOf<W>>,
}

/// An event for a node, with the hash of both.
type Pending<M> = (u64, usize, Rc<Event<M>>);

/// A node with its hash, which is computed on first use.
type Hashed<M> = Rc<(OnceCell<u64>, Node<M>)>;

pub(super) struct State<W: Workload> {
    nodes: Vec<Hashed<MachineOf<W>>>,
    /// Messages and answers of applications: in large steps the oldest first, otherwise in the order of their hashes.
    pending: Vec<Pending<MachineOf<W>>>,
    pub(super) link: Link<W::Mapping>,
    /// The events that may still happen. `steps` is not counted here.
    pub(super) left: Bounds,
    contents: OnceCell<u64>,
}

/// A clone is about to change, so it does not keep the hash.
impl<W: Workload> Clone for State<W> {
    fn clone(&self) -> Self {
        State {
            nodes: self.nodes.clone(),
            pending: self.pending.clone(),
            link: self.link.clone(),
            left: self.left,
            contents: OnceCell::new(),
        }
    }
}

impl<W: Workload> State<W> {
    pub(super) fn start(group: &Group<W>, left: Bounds) -> (Self, Mapped) {
        let mut state = State {
            nodes: Vec::new(),
            pending: Vec::new(),
            link: Link::new(&group.members),
            left,
            contents: OnceCell::new(),
        };
        let started = (0..group.members.len()).try_for_each(|at| {
            let node = state.boot(group, at);
            state.settle(group, at, node)
        });
        (state, started)
    }

    fn boot(&self, group: &Group<W>, at: usize) -> Node<MachineOf<W>> {
        let mut surroundings = Surroundings {
            timers: Vec::new(),
            unsynced: VecDeque::new(),
            released: Vec::new(),
        };
        let (id, config) = (group.members[at], &group.configs[at]);
        let host = Host::start(id, config, self.link.disk(id), &mut surroundings);
        Node { host, surroundings }
    }

    fn node(&self, at: usize) -> &Node<MachineOf<W>> {
        &self.nodes[at].1
    }

    /// The hash of everything but the bounds. The state must not change afterwards.
    pub(super) fn contents(&self) -> u64 {
        *self.contents.get_or_init(|| {
            let nodes = self.nodes.iter();
            let nodes = Vec::from_iter(nodes.map(|node| *node.0.get_or_init(|| hash(&node.1))));
            let pending = Vec::from_iter(self.pending.iter().map(|event| event.0));
            hash(&(nodes, pending, &self.link))
        })
    }

    /// The choices with which a step can begin.
    pub(super) fn choices(&self, group: &Group<W>) -> Vec<(usize, Choice)> {
        let is_small = !self.left.has_large_steps;
        let pending = self.pending.iter().enumerate().filter(|_| is_small);
        let mut choices = Vec::from_iter(pending.map(|(at, one)| (one.1, Choice::Deliver(at))));
        for at in 0..self.nodes.len() {
            let Surroundings {
                timers, unsynced, ..
            } = &self.node(at).surroundings;
            let timeouts =
                (0..timers.len()).map(|one| (Choice::Timeout(one), self.left.timeouts > 0));
            let can_change =
                self.left.changes > 0 && self.event(group, at, Choice::Change).is_some();
            let others = [
                (Choice::Sync, !unsynced.is_empty()),
                (Choice::Request, self.left.requests > 0),
                (Choice::Change, can_change),
                (Choice::Crash, self.left.crashes > 0),
            ];
            let possible = timeouts.chain(others).filter(|one| one.1);
            choices.extend(possible.map(|(choice, _)| (at, choice)));
        }
        choices
    }

    /// The event that a choice passes to the machine, if any.
    fn event(&self, group: &Group<W>, at: usize, choice: Choice) -> Option<Event<MachineOf<W>>> {
        let request = || W::plain_request(self.left.requests.into(), &group.members);
        let Node { host, surroundings } = self.node(at);
        match choice {
            Choice::Deliver(place) => Some(Event::clone(&self.pending[place].2)),
            Choice::Timeout(place) => Some(Event::Timeout(surroundings.timers[place].0)),
            Choice::Request => Some(Event::Command(request())),
            Choice::Change => W::plain_change(&host.machine, &group.members).map(Event::Command),
            Choice::Sync | Choice::Crash => None,
        }
    }

    /// The event of a choice as text.
    pub(super) fn describe(&self, group: &Group<W>, at: usize, choice: Choice) -> String {
        let oldest = self.node(at).surroundings.unsynced.front();
        let what = match (self.event(group, at, choice), choice, oldest) {
            (Some(Event::Receive { from, message }), ..) => {
                format!("receives {message:?} from {from}")
            }
            (Some(Event::Command(command)), ..) => format!("receives the command {command:?}"),
            (Some(Event::Timeout(timer)), ..) => format!("times out: {timer:?}"),
            (None, Choice::Sync, Some(records)) => format!("syncs {records:?}"),
            (None, ..) => "crashes and restarts".to_owned(),
        };
        format!("{} {what}", group.members[at])
    }

    /// Lets one event happen. After a departure from the rules, the state must not be used.
    pub(super) fn take(&mut self, group: &Group<W>, at: usize, choice: Choice) -> Mapped {
        let event = self.event(group, at, choice);
        let (_, mut node) = Rc::unwrap_or_clone(self.nodes.remove(at));
        match choice {
            Choice::Deliver(place) => drop(self.pending.remove(place)),
            Choice::Timeout(place) => {
                self.left.timeouts -= 1;
                node.surroundings.timers.remove(place);
            }
            Choice::Request => self.left.requests -= 1,
            Choice::Change => self.left.changes -= 1,
            Choice::Sync => {
                let records = node.surroundings.unsynced.pop_front().unwrap_or_default();
                self.link.synced(group.members[at], &records)?;
                node.host
                    .synced(records.len() as u64, &mut node.surroundings);
            }
            Choice::Crash => {
                self.left.crashes -= 1;
                node = self.boot(group, at);
            }
        }
        if let Some(event) = event {
            node.step(&group.configs[at], event);
        }
        self.settle(group, at, node)
    }

    /// Lets the nodes of `side`, which has a bit for each, sync and receive each other's messages until none is left.
    /// `note` is called before each event.
    pub(super) fn exchange(
        &mut self,
        group: &Group<W>,
        side: u8,
        note: &mut dyn FnMut(&Self, usize, Choice),
    ) -> Mapped {
        let is_inside = |at: usize| side & (1 << at) != 0;
        let is_deliverable = |(_, to, event): &Pending<MachineOf<W>>| match &**event {
            Event::Receive { from, .. } => is_inside(*to) && is_inside(place(*from)),
            _ => is_inside(*to),
        };
        for _ in 0..EXCHANGE_EVENTS_MAX {
            let must_sync =
                |at: &usize| is_inside(*at) && !self.node(*at).surroundings.unsynced.is_empty();
            let sync = (0..self.nodes.len())
                .find(must_sync)
                .map(|at| (at, Choice::Sync));
            let deliver = || {
                let oldest = self.pending.iter().position(is_deliverable)?;
                Some((self.pending[oldest].1, Choice::Deliver(oldest)))
            };
            let Some((at, choice)) = sync.or_else(deliver) else {
                break;
            };
            note(self, at, choice);
            self.take(group, at, choice)?;
        }
        Ok(())
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn lose_messages(&mut self) {
        self.pending.clear();
    }

    /// Follows what a node has done, lets it handle its own events, and inserts it into the list.
    fn settle(&mut self, group: &Group<W>, at: usize, mut node: Node<MachineOf<W>>) -> Mapped {
        let id = group.members[at];
        loop {
            self.link
                .follow(|mapping| mapping.stepped(id, &node.host.machine))?;
            for promise in std::mem::take(&mut node.surroundings.released) {
                self.release(id, at, promise)?;
            }
            let timers = &mut node.surroundings.timers;
            let immediate = || {
                let place = timers.iter().position(|(_, is_zero)| *is_zero)?;
                Some(Event::Timeout(timers.remove(place).0))
            };
            match node.host.next_own().or_else(immediate) {
                Some(event) => node.step(&group.configs[at], event),
                None => break,
            }
        }
        self.nodes.insert(at, Rc::new((OnceCell::new(), node)));
        Ok(())
    }

    fn release(&mut self, from: NodeId, at: usize, promise: Promise<MachineOf<W>>) -> Mapped {
        match promise {
            Promise::Send { to, message } => {
                self.link.follow(|mapping| mapping.sent(from, &message))?;
                self.add(place(to), Event::Receive { from, message });
            }
            Promise::Output(output) => {
                self.link.follow(|mapping| mapping.output(from, &output))?;
                for answer in W::default().answers(from, &output) {
                    self.add(at, Event::Command(answer));
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, to: usize, event: Event<MachineOf<W>>) {
        let key = hash(&(to, &event));
        let place = match self.left.has_large_steps {
            true => self.pending.len(),
            false => self.pending.partition_point(|one| one.0 < key),
        };
        self.pending.insert(place, (key, to, Rc::new(event)));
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
