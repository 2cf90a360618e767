//! A breadth-first search in which every step is followed by a mapping.
//!
//! The model checker cannot do this, because the rules' history would be part of each of its states. That history also
//! multiplies the states here, so the bounds are small.
//!
//! Messages arrive in any order, at most once. A node handles its messages to itself and its timers of zero ticks at
//! once. A crash loses all unsynced records, and the node restarts immediately.

use crate::mapping::Mapped;
use crate::workload::{ConfigOf, MachineOf, Workload};
use crate::{Link, Mapping};
use quorate_machine::{Effects, Environment, Event, Host, Machine, NodeId, Promise, Ticks};
use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

/// The number of states that may wait in the queue. Each takes a few kilobytes.
const QUEUE_MAX: usize = 300_000;

/// The bounds of a search. All but `nodes` count events in one behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Bounds {
    /// The number of nodes.
    pub nodes: u8,
    /// Requests of clients.
    pub requests: u8,
    /// Timeouts.
    pub timeouts: u8,
    /// Crashes.
    pub crashes: u8,
    /// Events of any kind.
    pub steps: u8,
}

impl Bounds {
    /// The bounds in the order of their fields.
    pub(crate) const fn new([nodes, requests, timeouts, crashes, steps]: [u8; 5]) -> Self {
        Bounds {
            nodes,
            requests,
            timeouts,
            crashes,
            steps,
        }
    }
}

/// The result of a search.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Searched {
    /// The number of transitions.
    pub transitions: u64,
    /// The number of distinct states.
    pub states: u64,
    /// The largest number of steps of the rules in one behaviour.
    pub steps: u64,
    /// The reason why the search ended.
    pub ending: Ending,
}

/// The reason why a search ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Every state within the bounds was visited.
    Complete,
    /// The caller stopped the search.
    Stopped,
    /// Too many states waited in the queue.
    Full,
    /// The last of these events departs from the rules.
    Departure {
        /// The departure.
        reason: String,
        /// The events from the start.
        events: Vec<String>,
    },
}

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

/// A choice of the environment at a node. A number after the node is a place in a list of the state.
#[derive(Clone, Copy)]
enum Choice {
    Deliver(usize),
    Timeout(usize),
    Request,
    Sync,
    Crash,
}

struct Group<W: Workload> {
    members: Vec<NodeId>,
    configs: Vec<ConfigOf<W>>,
}

/// An event for a node, with the hash of both.
type Pending<M> = (u64, usize, Rc<Event<M>>);

struct State<W: Workload> {
    /// Each node with its hash.
    nodes: Vec<(u64, Rc<Node<MachineOf<W>>>)>,
    /// Messages and answers of applications, in the order of their hashes.
    pending: Vec<Pending<MachineOf<W>>>,
    link: Link<W::Mapping>,
    /// The events that may still happen. `steps` is not counted here.
    left: Bounds,
}

impl<W: Workload> State<W> {
    fn start(group: &Group<W>, left: Bounds) -> (Self, Mapped) {
        let mut state = State {
            nodes: Vec::new(),
            pending: Vec::new(),
            link: Link::new(&group.members),
            left,
        };
        let started = (0..group.members.len()).try_for_each(|at| {
            let node = state.boot(group, at);
            state.nodes.push((0, Rc::new(node.clone())));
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

    fn fingerprint(&self) -> u64 {
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| node.0));
        let pending = Vec::from_iter(self.pending.iter().map(|event| event.0));
        hash(&(nodes, pending, &self.link, self.left))
    }

    fn choices(&self) -> Vec<(usize, Choice)> {
        let pending = self.pending.iter().enumerate();
        let mut choices = Vec::from_iter(pending.map(|(at, one)| (one.1, Choice::Deliver(at))));
        for (at, (_, node)) in self.nodes.iter().enumerate() {
            let Surroundings {
                timers, unsynced, ..
            } = &node.surroundings;
            let timeouts =
                (0..timers.len()).map(|one| (Choice::Timeout(one), self.left.timeouts > 0));
            let others = [
                (Choice::Sync, !unsynced.is_empty()),
                (Choice::Request, self.left.requests > 0),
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
        let timers = &self.nodes[at].1.surroundings.timers;
        match choice {
            Choice::Deliver(place) => Some(Event::clone(&self.pending[place].2)),
            Choice::Timeout(place) => Some(Event::Timeout(timers[place].0)),
            Choice::Request => Some(Event::Command(request())),
            Choice::Sync | Choice::Crash => None,
        }
    }

    fn after(&self, group: &Group<W>, at: usize, choice: Choice) -> (Self, Mapped) {
        let mut next = State {
            nodes: self.nodes.clone(),
            pending: self.pending.clone(),
            link: self.link.clone(),
            left: self.left,
        };
        let mut node = Node::clone(&self.nodes[at].1);
        let mut followed = Ok(());
        match choice {
            Choice::Deliver(place) => drop(next.pending.remove(place)),
            Choice::Timeout(place) => {
                next.left.timeouts -= 1;
                node.surroundings.timers.remove(place);
            }
            Choice::Request => next.left.requests -= 1,
            Choice::Sync => {
                let records = node.surroundings.unsynced.pop_front().unwrap_or_default();
                followed = next.link.synced(group.members[at], &records);
                node.host
                    .synced(records.len() as u64, &mut node.surroundings);
            }
            Choice::Crash => {
                next.left.crashes -= 1;
                node = next.boot(group, at);
            }
        }
        if let Some(event) = self.event(group, at, choice) {
            node.step(&group.configs[at], event);
        }
        let followed = followed.and_then(|()| next.settle(group, at, node));
        (next, followed)
    }

    /// Follows what a node has done, lets it handle its own events, and stores it.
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
        self.nodes[at] = (hash(&node), Rc::new(node));
        Ok(())
    }

    fn release(&mut self, from: NodeId, at: usize, promise: Promise<MachineOf<W>>) -> Mapped {
        match promise {
            Promise::Send { to, message } => {
                self.link.follow(|mapping| mapping.sent(from, &message))?;
                self.add(to.0 as usize - 1, Event::Receive { from, message });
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
        let place = self.pending.partition_point(|one| one.0 < key);
        self.pending.insert(place, (key, to, Rc::new(event)));
    }
}

impl<M: Machine> Node<M> {
    fn step(&mut self, config: &M::Config, event: Event<M>) {
        let Node { host, surroundings } = self;
        host.step(config, event, &mut Effects::new(), surroundings);
    }
}

/// The events of a behaviour as text.
fn describe<W: Workload>(
    group: &Group<W>,
    bounds: Bounds,
    path: &[(usize, Choice)],
) -> Vec<String> {
    let (mut state, _) = State::start(group, bounds);
    let lines = path.iter().map(|&(at, choice)| {
        let oldest = state.nodes[at].1.surroundings.unsynced.front();
        let what = match (state.event(group, at, choice), choice, oldest) {
            (Some(Event::Receive { from, message }), ..) => {
                format!("receives {message:?} from {from}")
            }
            (Some(Event::Command(command)), ..) => format!("receives the command {command:?}"),
            (Some(Event::Timeout(timer)), ..) => format!("times out: {timer:?}"),
            (None, Choice::Sync, Some(records)) => format!("syncs {records:?}"),
            (None, ..) => "crashes and restarts".to_owned(),
        };
        state = state.after(group, at, choice).0;
        format!("{} {what}", group.members[at])
    });
    lines.collect()
}

pub(crate) fn search<W: Workload>(bounds: &Bounds, should_stop: &dyn Fn() -> bool) -> Searched {
    let members = Vec::from_iter((1..=bounds.nodes.into()).map(NodeId));
    let configs = Vec::from_iter(members.iter().map(|id| W::config(*id, &members, None)));
    let group = Group::<W> { members, configs };
    let (mut seen, mut transitions, mut steps) = (HashSet::new(), 0, 0);
    let ending = explore(&group, *bounds, &mut |state| {
        transitions += 1;
        let is_new = seen.insert(state.fingerprint());
        if is_new {
            steps = state.link.steps().max(steps);
        }
        (!should_stop()).then_some(is_new)
    });
    Searched {
        transitions,
        states: seen.len() as u64,
        steps,
        ending,
    }
}

/// `visit` gets each state, and returns whether it is new; or `None` to stop the search.
fn explore<W: Workload>(
    group: &Group<W>,
    bounds: Bounds,
    visit: &mut dyn FnMut(&State<W>) -> Option<bool>,
) -> Ending {
    let mut queue = VecDeque::new();
    let mut found = vec![(State::start(group, bounds), Vec::new())];
    loop {
        for ((state, followed), path) in found.drain(..) {
            if let Err(departure) = followed {
                let (reason, events) = (departure.to_string(), describe(group, bounds, &path));
                return Ending::Departure { reason, events };
            }
            match visit(&state) {
                None => return Ending::Stopped,
                Some(true) if queue.len() == QUEUE_MAX => return Ending::Full,
                Some(true) if path.len() < bounds.steps.into() => queue.push_back((state, path)),
                Some(_) => {}
            }
        }
        let Some((state, path)) = queue.pop_front() else {
            return Ending::Complete;
        };
        for (at, choice) in state.choices() {
            let longer = [&path[..], &[(at, choice)]].concat();
            found.push((state.after(group, at, choice), longer));
        }
    }
}
