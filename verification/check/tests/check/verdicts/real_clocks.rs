//! The order of timers that a search derives, against a brute-force search of random machines with real clocks.
//!
//! The reference runs the driver's own [`Turn`], at the start and at every moment at which some timer becomes due.

use super::toy::{Config, Input, Message, Model, Timer, Toy, model};
use quorate_machine::{Effects, Environment, Event, Host, NodeId, Ticks, Timers, Turn};
use quorate_model::{Options, Protocol, check};
use quorate_simulator::Random;
use std::collections::HashSet;
use std::sync::{Arc, Mutex};

const DRIFT: u32 = 20;
/// The lengths of a tick on the fastest and the slowest clock with that drift.
const TICK_LENGTHS: [i32; 2] = [4, 6];
/// A node reacts to this many events.
const STEPS_MAX: u8 = 2;

type Histories = HashSet<Vec<u8>>;

/// Two nodes that output each event, and then arm a random timer and may send a message.
fn random_model(seed: u64) -> Model {
    let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        let event = match input {
            _ if toy.count == STEPS_MAX => return,
            None => 0,
            Some(Event::Command(_)) => 1,
            Some(Event::Receive { .. }) => 2,
            Some(Event::Timeout(timer)) => 3 + timer as u8,
        };
        let code = 10 * config.me.0 as u8 + event;
        if input.is_some() {
            toy.count += 1;
            fx.output(code);
        }
        let random = &mut Random::new(seed, code.into());
        match (event, random.below(4)) {
            (1, _) | (2.., 0) => fx.arm(Timer::Retry, 0..=0),
            (3.., 1..3) => {}
            _ => {
                let ticks = 2 + random.below(3) as u32;
                let timer = [Timer::Tick, Timer::Tick, Timer::Retry][random.below(3) as usize];
                fx.arm(timer, ticks..=ticks);
            }
        }
        if code == 10 || random.below(8) == 0 {
            fx.send(config.peers[0], Message::Ask);
        }
    };
    model(2, step).duplicating(0).copies(4).client([0])
}

fn searched(model: Model) -> Histories {
    let all = Arc::new(Mutex::new(Histories::new()));
    let seen = Arc::clone(&all);
    let model = model.always("any", move |state| {
        let outputs = state.clients().outputs().copied();
        seen.lock().expect("no panic").insert(outputs.collect());
        true
    });
    let options = Options {
        threads: 1,
        ..Options::default()
    };
    assert!(check(model, options).expect("a valid model").passed());
    std::mem::take(&mut all.lock().expect("no panic"))
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct World {
    hosts: Vec<Host<Toy>>,
    tick_lengths: [i32; 2],
    /// The timers of each node, with the time until they are due.
    timers: [Vec<(Timer, Option<i32>)>; 2],
    /// The numbers of messages in flight to each node.
    messages: [u8; 2],
    has_requested: bool,
    /// The node that has taken events, and has yet to fire its timers.
    turn: Option<usize>,
    history: Vec<u8>,
}

/// The environment of a node, whose timers are also in the form that [`Turn`] takes.
struct Place<'a>(&'a mut World, usize, Timers<Timer, i32>);

impl Environment<Toy> for Place<'_> {
    fn arm(&mut self, timer: Timer, ticks: Ticks) {
        let Place(world, node, timers) = self;
        let due = Some(*ticks.end() as i32 * world.tick_lengths[*node]).filter(|due| *due > 0);
        timers.arm(timer, due);
        world.timers[*node].retain(|(other, _)| *other != timer);
        world.timers[*node].push((timer, due));
    }

    fn disarm(&mut self, _: Timer) {}

    fn write(&mut self, _: impl ExactSizeIterator<Item = u8>) {}

    fn send(&mut self, _: NodeId, _: Message) {
        self.0.messages[1 - self.1] += 1;
    }

    fn output(&mut self, output: u8) {
        self.0.history.push(output);
    }
}

impl World {
    /// The world after `node` has stepped `event`, or without one the rest of its turn.
    fn step(mut self, model: &Model, node: usize, event: Option<Event<Toy>>) -> World {
        let (mut host, mut timers) = (self.hosts[node].clone(), Timers::default());
        for (timer, due) in &self.timers[node] {
            timers.arm(*timer, *due);
        }
        self.turn = event.as_ref().map(|_| node);
        let (config, mut turn) = (model.config(host.id()), Turn::new(0, &timers));
        let mut place = Place(&mut self, node, timers);
        match event {
            Some(event) => host.step(config, event, &mut Effects::new(), &mut place),
            None => {
                while let Some(event) = turn.next(&mut host, &mut place.2) {
                    host.step(config, event, &mut Effects::new(), &mut place);
                }
            }
        }
        let timers = place.2;
        self.timers[node].retain(|(timer, _)| timers.is_armed(*timer));
        self.hosts[node] = host;
        self
    }

    fn successors(&self, model: &Model) -> Vec<World> {
        let mut all = Vec::new();
        for node in (0..2).filter(|node| self.turn.is_none_or(|busy| busy == *node)) {
            all.push(self.clone().step(model, node, None));
            if !self.has_requested {
                let mut next = self.clone();
                next.has_requested = true;
                all.push(next.step(model, node, Some(Event::Command(0))));
            }
            if self.messages[node] > 0 {
                let (mut next, from) = (self.clone(), self.hosts[1 - node].id());
                next.messages[node] -= 1;
                let message = Message::Ask;
                all.push(next.step(model, node, Some(Event::Receive { from, message })));
            }
        }
        let deadlines = self.timers.iter().flatten().filter_map(|(_, due)| *due);
        for wait in deadlines.filter(|wait| *wait > 0 && self.turn.is_none()) {
            let mut next = self.clone();
            let timers = next.timers.iter_mut().flatten();
            timers
                .filter_map(|(_, due)| due.as_mut())
                .for_each(|due| *due -= wait);
            all.push(next);
        }
        all
    }
}

fn with_real_clocks(model: &Model) -> Histories {
    let [fast, slow] = TICK_LENGTHS;
    let mut open = Vec::from([[fast, slow], [slow, fast]].map(|tick_lengths| {
        let mut world = World {
            tick_lengths,
            ..World::default()
        };
        for (node, id) in model.nodes().iter().enumerate() {
            let mut place = Place(&mut world, node, Timers::default());
            let host = Host::start(*id, model.config(*id), &0, &mut place);
            world.hosts.push(host);
        }
        world
    }));
    let mut seen = HashSet::new();
    while let Some(world) = open.pop() {
        let next = world.successors(model).into_iter();
        open.extend(next.filter(|next| seen.insert(next.clone())));
    }
    seen.into_iter().map(|world| world.history).collect()
}

#[test]
fn a_search_with_drift_has_every_history_of_real_clocks() {
    let seeds = std::env::var("QUORATE_VERDICT_SEEDS").map_or(1, |it| it.parse().unwrap());
    let (mut narrower, mut sensitive) = (0, 0);
    for seed in 0..12 * seeds {
        let real = with_real_clocks(&random_model(seed));
        let timed = searched(random_model(seed).drifting(DRIFT));
        let missing = Vec::from_iter(real.difference(&timed));
        assert!(missing.is_empty(), "seed {seed}: {missing:?}");
        if narrower == 0 {
            narrower += usize::from(searched(random_model(seed)).len() > timed.len());
        }
        if sensitive == 0 {
            sensitive += usize::from(!real.is_subset(&searched(random_model(seed).drifting(0))));
        }
    }
    assert!(narrower > 0, "the durations never remove a history");
    assert!(sensitive > 0, "the drift never matters");
}
