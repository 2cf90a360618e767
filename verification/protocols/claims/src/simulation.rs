//! Long runs of locks, semaphores, elections, barriers and counters, drawn from a seed.

use crate::scopes::{barrier, counter, fenced, lock, scenario};
use crate::system::{Node, RESOURCE, SERVICE, System};
use quorate_check::SimulatedModel;
use quorate_claims::{ALONE, TOGETHER};
use quorate_model::Scenario;
use quorate_simulator::{Random, Time};

/// A system of three to five clients that do their task ten to twenty times and retry every request. At least one lease never expires.
pub fn drawn(random: &mut Random) -> SimulatedModel<Scenario<Node>> {
    let count = random.within(3..=5);
    let clients = count as usize;
    let system = match random.below(8) {
        0 => fenced(clients, RESOURCE),
        1 => fenced(clients, SERVICE),
        2 => lock(&[TOGETHER, ALONE, TOGETHER, ALONE, TOGETHER][..clients]),
        3 => lock(&vec![2; clients]),
        4 => System {
            election: true,
            ..fenced(clients, RESOURCE)
        },
        5 => counter(&[1, 2, 3, 4, 5][..clients]),
        _ => System {
            double: random.percent(50),
            ..barrier(clients, random.within(2..=count) as u32)
        },
    };
    let system = System {
        repeats: random.within(9..=19),
        expiring: random.below(count),
        giving_up: if random.percent(50) { count } else { 0 },
        retries: true,
        crashes: true,
        ..system
    };
    let scenario = scenario("a random system", &system)
        .client_fn(|_, node| (node > RESOURCE).then_some(()))
        .forget(Vec::clear);
    SimulatedModel::new(scenario).liveness_timeout(Time::seconds(180))
}
