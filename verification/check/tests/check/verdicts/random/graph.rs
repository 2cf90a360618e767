//! The reference: the state graph of a design, built from the documented rules with `Host` and none of the checker.

use super::machine::Design;
use super::properties::View;
use crate::verdicts::toy::{Config, Message, Model, Timer, Toy};
use quorate_machine::{Effects, Environment, Event, Host, NodeId, Ticks};
use quorate_model::{Fairness, Protocol};
use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap, VecDeque};

/// A node fails if it handles more events than this before it comes to rest.
const EVENTS_MAX: usize = 256;

/// Sender, receiver and message.
type Letter = (NodeId, NodeId, Message);

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Node {
    host: Option<Host<Toy>>,
    timers: BTreeSet<Timer>,
    unsynced: VecDeque<Vec<u8>>,
    disk: u8,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct World {
    nodes: Vec<Node>,
    network: Vec<Letter>,
    requests: usize,
    output: Option<(NodeId, u8)>,
    crashes: u8,
    duplications: u8,
    losses: u8,
    has_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Request(NodeId),
    Deliver(Letter),
    Duplicate(Letter),
    Lose(Letter),
    Timeout(NodeId, Timer),
    Sync(NodeId),
    Crash(NodeId),
    Recover(NodeId),
}

/// A set of steps to which fairness applies, named by one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class(Step);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Inside(usize),
    /// The bound on counts cuts the step off.
    BeyondCount,
    /// A bound on messages, unsynced records or promises cuts the step off.
    BeyondGeneral,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Edge {
    pub(super) class: Class,
    pub(super) fairness: Fairness,
    pub(super) target: Target,
}

/// The two searches differ in their networks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Network {
    /// Any message may be lost, and one must be if there are too many.
    Safety,
    /// Losses are limited, and a run with too many messages is cut off.
    Liveness,
}

/// The states within the bounds in breadth-first order, and those one step beyond them.
#[derive(Default)]
pub(super) struct Graph {
    pub(super) views: Vec<View>,
    pub(super) edges: Vec<Vec<Edge>>,
    /// For each state, the timers that a step arms again, each with the state after that step.
    pub(super) restarts: Vec<Vec<(Class, usize)>>,
    pub(super) beyond: Vec<View>,
    /// Whether a node can send itself messages for ever.
    pub(super) has_failure: bool,
}

impl Graph {
    /// `None` if there are more than `states_max` states, or if the bounds exclude the initial one.
    pub(super) fn of(design: &Design, network: Network, states_max: usize) -> Option<Graph> {
        let rules = Rules {
            design,
            network,
            model: design.model(),
            restarted: RefCell::default(),
        };
        let mut worlds = vec![rules.initial()];
        if rules.cut(&worlds[0]).is_some() {
            return None;
        }
        let mut numbers = HashMap::from([(worlds[0].clone(), 0)]);
        let mut graph = Graph::default();
        while let Some(world) = worlds.get(graph.views.len()).cloned() {
            let (mut edges, mut restarts) = (Vec::new(), Vec::new());
            for step in rules.steps(&world) {
                let next = rules.take(&world, step);
                let (restarted, is_stuttering) = (rules.restarted.take(), next == world);
                let target = if rules.is_held_back(&world, step) {
                    Target::BeyondGeneral
                } else if let Some(target) = rules.cut(&next) {
                    graph.beyond.push(next.view());
                    target
                } else {
                    Target::Inside(*numbers.entry(next).or_insert_with_key(|next| {
                        worlds.push(next.clone());
                        worlds.len() - 1
                    }))
                };
                if let Target::Inside(next) = target {
                    restarts.extend(restarted.into_iter().map(|class| (class, next)));
                }
                edges.extend((!is_stuttering).then(|| rules.edge(step, target)));
            }
            graph.has_failure |= world.has_failed;
            graph.views.push(world.view());
            graph.edges.push(edges);
            graph.restarts.push(restarts);
            if worlds.len() > states_max {
                return None;
            }
        }
        Some(graph)
    }

    /// Whether a bound, other than the limits on faults, cuts off any step.
    pub(super) fn is_cut(&self) -> bool {
        let mut edges = self.edges.iter().flatten();
        edges.any(|edge| !matches!(edge.target, Target::Inside(_)))
    }
}

struct Rules<'a> {
    design: &'a Design,
    network: Network,
    /// Only the configurations of the nodes are read.
    model: Model,
    /// The timers that the latest step has armed again or disarmed.
    restarted: RefCell<Vec<Class>>,
}

impl Rules<'_> {
    fn ids(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.design.nodes).map(NodeId)
    }

    fn initial(&self) -> World {
        let down = World {
            nodes: self.ids().map(|_| Node::default()).collect(),
            ..World::default()
        };
        let start = |world, id| self.take(&world, Step::Recover(id));
        self.ids().fold(down, start)
    }

    fn steps(&self, world: &World) -> Vec<Step> {
        let (design, mut steps) = (self.design, Vec::new());
        if world.has_failed {
            return steps;
        }
        let letters = BTreeSet::from_iter(world.network.iter().copied());
        if self.network == Network::Safety || design.is_lossy || world.losses < design.losses {
            steps.extend(letters.iter().copied().map(Step::Lose));
        }
        if world.network.len() > design.bounds.in_flight {
            return steps;
        }
        for (id, node) in self.ids().zip(&world.nodes) {
            if node.host.is_none() {
                steps.push(Step::Recover(id));
                continue;
            }
            steps.extend((world.requests < design.script.len()).then_some(Step::Request(id)));
            steps.extend(node.timers.iter().map(|timer| Step::Timeout(id, *timer)));
            steps.extend((!node.unsynced.is_empty()).then_some(Step::Sync(id)));
            steps.extend((world.crashes < design.bounds.crashes).then_some(Step::Crash(id)));
            for letter in letters.iter().filter(|(_, to, _)| *to == id) {
                steps.push(Step::Deliver(*letter));
                if world.duplications < design.bounds.duplications {
                    steps.push(Step::Duplicate(*letter));
                }
            }
        }
        steps
    }

    /// Whether the step is an event of a node that has too many promises waiting for its disk.
    fn is_held_back(&self, world: &World, step: Step) -> bool {
        let (Step::Request(id)
        | Step::Timeout(id, _)
        | Step::Deliver((_, id, _))
        | Step::Duplicate((_, id, _))) = step
        else {
            return false;
        };
        let host = world.nodes[index(id)].host.as_ref();
        host.is_some_and(|host| host.gate().waiting().len() >= self.design.promises)
    }

    fn cut(&self, world: &World) -> Option<Target> {
        let (bounds, mut nodes) = (&self.design.bounds, world.nodes.iter());
        let is_overfull =
            self.network == Network::Liveness && world.network.len() > bounds.in_flight;
        if world.has_failed {
            None
        } else if self.design.exceeds_count(world.machines()) {
            Some(Target::BeyondCount)
        } else if is_overfull || nodes.any(|node| node.unsynced.len() > bounds.unsynced) {
            Some(Target::BeyondGeneral)
        } else {
            None
        }
    }

    fn edge(&self, step: Step, target: Target) -> Edge {
        let (class, fairness) = match step {
            Step::Request(_) => (Step::Request(NodeId(1)), self.design.requests),
            Step::Deliver(_) => (step, self.design.deliveries),
            Step::Timeout(..) => (step, self.design.timers),
            Step::Sync(_) | Step::Recover(_) => (step, Fairness::Weak),
            Step::Duplicate(_) | Step::Lose(_) | Step::Crash(_) => (step, Fairness::None),
        };
        Edge {
            class: Class(class),
            fairness,
            target,
        }
    }

    fn take(&self, before: &World, step: Step) -> World {
        let mut world = before.clone();
        self.restarted.take();
        let receive = |(from, to, message)| (to, Some(Event::Receive { from, message }));
        let (id, event) = match step {
            Step::Request(id) => {
                world.requests += 1;
                let command = self.design.script[before.requests];
                (id, Some(Event::Command(command)))
            }
            Step::Deliver(letter) => {
                world.remove(letter);
                receive(letter)
            }
            Step::Duplicate(letter) => {
                world.duplications += 1;
                receive(letter)
            }
            Step::Timeout(id, timer) => {
                world.nodes[index(id)].timers.remove(&timer);
                (id, Some(Event::Timeout(timer)))
            }
            Step::Sync(id) | Step::Recover(id) => (id, None),
            Step::Lose(letter) => {
                world.remove(letter);
                let is_counted = self.network == Network::Liveness && !self.design.is_lossy;
                world.losses += u8::from(is_counted);
                return world;
            }
            Step::Crash(id) => {
                world.crashes += 1;
                world.stop(id);
                return world;
            }
        };
        let turn = Turn {
            world: &mut world,
            id,
            copies: self.design.copies,
            restarted: &self.restarted,
        };
        if !turn.play(self.model.config(id), event) {
            world = before.clone();
            world.has_failed = true;
            world.stop(id);
        }
        world
    }
}

fn index(id: NodeId) -> usize {
    id.0 as usize - 1
}

impl World {
    fn remove(&mut self, letter: Letter) {
        let position = self.network.binary_search(&letter);
        self.network.remove(position.expect("it is in flight"));
    }

    fn stop(&mut self, id: NodeId) {
        let node = &mut self.nodes[index(id)];
        *node = Node {
            disk: node.disk,
            ..Node::default()
        };
    }

    fn machines(&self) -> impl Iterator<Item = Option<Toy>> {
        let hosts = self.nodes.iter().map(|node| node.host.as_ref());
        hosts.map(|host| host.map(|host| host.machine))
    }

    fn view(&self) -> View {
        let disks = self.nodes.iter().map(|node| node.disk);
        View {
            nodes: self.machines().zip(disks).collect(),
            output: self.output.map(|(_, output)| output),
        }
    }
}

/// The environment of one node while it takes a step.
struct Turn<'a> {
    world: &'a mut World,
    id: NodeId,
    copies: usize,
    restarted: &'a RefCell<Vec<Class>>,
}

impl Turn<'_> {
    fn node(&mut self) -> &mut Node {
        &mut self.world.nodes[index(self.id)]
    }

    /// Handles `event`; without one, starts the node or completes its oldest sync. Returns whether the node comes to rest.
    fn play(mut self, config: &Config, event: Option<Event<Toy>>) -> bool {
        let disk = self.node().disk;
        let mut host = match self.node().host.take() {
            None => Host::start(self.id, config, &disk, &mut self),
            Some(host) if event.is_some() => host,
            Some(mut host) => {
                let records = self.node().unsynced.pop_front().expect("a write");
                self.node().disk = *records.last().expect("a record");
                host.synced(records.len() as u64, &mut self);
                host
            }
        };
        let mut next = event.or_else(|| host.next_own());
        for _ in 0..EVENTS_MAX {
            let Some(event) = next else {
                break;
            };
            host.step(config, event, &mut Effects::new(), &mut self);
            next = host.next_own();
        }
        self.node().host = Some(host);
        next.is_none()
    }
}

impl Environment<Toy> for Turn<'_> {
    fn arm(&mut self, timer: Timer, _: Ticks) {
        self.disarm(timer);
        self.node().timers.insert(timer);
    }

    fn disarm(&mut self, timer: Timer) {
        if self.node().timers.remove(&timer) {
            let class = Class(Step::Timeout(self.id, timer));
            self.restarted.borrow_mut().push(class);
        }
    }

    fn write(&mut self, records: impl ExactSizeIterator<Item = u8>) {
        self.node().unsynced.push_back(records.collect());
    }

    fn send(&mut self, to: NodeId, message: Message) {
        let (letter, network) = ((self.id, to, message), &mut self.world.network);
        if network.iter().filter(|other| **other == letter).count() < self.copies {
            network.push(letter);
            network.sort();
        }
    }

    fn output(&mut self, output: u8) {
        self.world.output = Some((self.id, output));
    }
}
