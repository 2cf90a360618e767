//! Paxos among members that change, as write-once registers run it.

use crate::{group, tellers, views};
use quorate_check::SimulatedModel;
use quorate_machine::NodeId;
use quorate_model::{Bounds, ClientView, Scenario, Seen, State};
use quorate_paxos::{self as paxos, Paxos};
use quorate_simulator::{Random, Time};
use quorate_views::{Command, Config, Output, View, Views};

/// The machine of registers.
pub type Register = Views<Paxos<u8, u8>>;

/// Who decides a register, and who wants what.
pub(crate) struct Plan {
    pub(crate) founders: Vec<u32>,
    pub(crate) views: Vec<View>,
    /// Clients that each propose a value of their own for each key.
    pub(crate) proposers: u8,
    pub(crate) keys: u8,
    /// Whether all clients ask again and again, so that crashes keep nothing from ending.
    pub(crate) insists: bool,
}

/// Nodes that decide registers, the founders at first.
pub(crate) fn registers(name: &str, plan: Plan, bounds: Bounds) -> Scenario<Register> {
    let Plan {
        founders,
        views,
        proposers,
        keys,
        insists,
    } = plan;
    let last = views.iter().flat_map(|view| &view.members).max();
    let last = last.map_or(0, |last| last.0);
    let nodes = founders.iter().copied().fold(last, u32::max);
    let config = move |id, _: &[NodeId]| {
        let founders = founders.iter().copied().map(NodeId);
        Config::new(id, founders, move |view: &View| {
            let config = paxos::Config {
                doublings_max: 0,
                ..paxos::Config::new(view.name(id), view.names())
            };
            config.after_changes(view.number)
        })
    };
    let mut scenario = group::<Paxos<u8, u8>>(name, nodes, config).bounds(bounds);
    scenario = tellers(scenario, views, insists);
    for (value, key) in (1..=proposers).flat_map(|value| (1..=keys).map(move |key| (value, key))) {
        scenario = scenario.client_fn(move |client, _| proposal(client, key, value, insists));
    }
    scenario
        .always_because("a register has one value", |state| {
            quorate_paxos::invariants::one_value_a_key(decided(state))
        })
        .sometimes("a value is decided after a change", |state| {
            let changed = state.machines().any(|node| node.view().number > 0);
            changed && decided(state).next().is_some()
        })
}

/// What a client asks next that wants `value` decided.
fn proposal(
    client: &ClientView<'_, Register>,
    key: u8,
    value: u8,
    insists: bool,
) -> Option<Command<Paxos<u8, u8>>> {
    let is_answer = |output: &Output<_>| matches!(output, Output::Part(paxos::Output::Learned { key: one, .. }) if *one == key);
    let waits = client.request().is_some() && !insists;
    if waits || client.outputs().any(is_answer) {
        return None;
    }
    Some(Command::Part(paxos::Command::Propose {
        request: u64::from(key) << 8 | u64::from(value),
        key,
        value,
    }))
}

/// The registers and values that any node has learned.
fn decided(state: &State<Scenario<Register>>) -> impl Iterator<Item = (u8, u8)> {
    state.clients().seen().iter().filter_map(|seen| match seen {
        Seen::Told {
            output: Output::Part(paxos::Output::Learned { key, value }),
            ..
        } => Some((*key, *value)),
        _ => None,
    })
}

/// A long run: up to six nodes, of which some are members at a time, and views that follow each other.
pub fn drawn(random: &mut Random) -> SimulatedModel<Scenario<Register>> {
    let (founders, views) = changes(random);
    let plan = Plan {
        founders,
        views,
        proposers: random.within(1..=3) as u8,
        keys: random.within(1..=4) as u8,
        insists: true,
    };
    SimulatedModel::new(registers("random views", plan, Bounds::default()))
        .think(Time::millis(random.within(50..=2000)))
        .count("values decided", |state, _| {
            let mut keys: Vec<u8> = decided(state).map(|(key, _)| key).collect();
            keys.sort_unstable();
            keys.dedup();
            keys.len() as u64
        })
        .count("views entered", |state, _| {
            let numbers = state.machines().map(|node| node.view().number);
            numbers.max().unwrap_or(0)
        })
}

/// Members of up to six nodes at first, and later ones.
pub(crate) fn changes(random: &mut Random) -> (Vec<u32>, Vec<View>) {
    let nodes = random.within(3..=6) as u32;
    let mut members: Vec<u32> = (1..=nodes).collect();
    random.shuffle(&mut members);
    members.truncate(random.within(1..=4) as usize);
    let founders = members.clone();
    let sets = (0..random.within(1..=8)).map(|_| {
        change(random, nodes, &mut members);
        members.clone()
    });
    let sets: Vec<Vec<u32>> = sets.collect();
    let views = views(&founders, &sets);
    (founders, views)
}

/// Other members, a majority of which were members before.
fn change(random: &mut Random, nodes: u32, members: &mut Vec<u32>) {
    random.shuffle(members);
    let leaving = (members.len() - 1) / 2;
    members.truncate(members.len() - random.within(0..=leaving as u64) as usize);
    let mut others: Vec<u32> = (1..=nodes).filter(|node| !members.contains(node)).collect();
    random.shuffle(&mut others);
    others.truncate(random.within(0..=2) as usize);
    members.extend(others);
}
