//! The configurations in which locks, elections, barriers and counters are checked.

use crate::clients::Task;
use crate::properties;
use crate::system::{Node, RESOURCE, SERVICE, System};
use quorate_claims::{ALONE, TOGETHER};
use quorate_machine::NodeId;
use quorate_model::{Bounds, Scenario, Scope};

/// The configurations for safety.
pub fn scope(scope: Scope) -> Vec<Scenario<Node>> {
    let crash = |system| System {
        crashes: true,
        ..system
    };
    let quick = [
        ("a lock with fencing tokens", fenced(2, RESOURCE)),
        ("a lock and its resource in one log", fenced(2, SERVICE)),
        (
            "a lock, and a waiter gives up",
            giving_up(lock(&[ALONE; 3])),
        ),
        (
            "two readers and a writer",
            lock(&[TOGETHER, TOGETHER, ALONE]),
        ),
        ("a semaphore", lock(&[2; 3])),
        ("an election", election()),
        ("a barrier", twice(barrier(2, 2))),
        ("a barrier, and one gives up", giving_up(barrier(2, 2))),
        ("a barrier that breaks", expiring(giving_up(barrier(2, 3)))),
        ("a double barrier, and a party dies", expiring(double(2))),
        ("a double barrier with one party too many", double(3)),
        (
            "a counter, and a client gives up",
            giving_up(counter(&[1, 1])),
        ),
        ("a counter that overflows", counter(&[i64::MAX, 1])),
    ];
    let ci = [
        (
            "a lock with fencing tokens, and a crash",
            crash(expiring(fenced(2, RESOURCE))),
        ),
        ("a barrier, and a crash", crash(giving_up(barrier(2, 2)))),
        ("a double barrier, twice", twice(double(2))),
        ("a counter, twice", twice(giving_up(counter(&[1, 3])))),
        ("a counter, and a crash", crash(giving_up(counter(&[1, 2])))),
        ("an election, and a crash", crash(election())),
        ("a double barrier, and a crash", crash(double(2))),
    ];
    let deep = [
        ("a lock for three", fenced(3, RESOURCE)),
        ("a barrier for three", expiring(giving_up(barrier(3, 3)))),
    ];
    let systems: Vec<_> = match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => deep.into(),
    };
    let bounded = |(name, system): (_, System)| {
        let crashes = system.crashes.into();
        scenario(name, &system).bounds(Bounds {
            in_flight: 2,
            unsynced: 1,
            crashes,
            duplications: 0,
            ..Bounds::default()
        })
    };
    let mut all: Vec<_> = systems.into_iter().map(bounded).collect();
    if scope == Scope::Ci {
        let duplicated = Bounds {
            in_flight: 2,
            unsynced: 1,
            crashes: 0,
            duplications: 1,
            ..Bounds::default()
        };
        all.push(
            scenario(
                "a fenced write and a duplicate",
                &expiring(fenced(2, RESOURCE)),
            )
            .bounds(duplicated),
        );
    }
    all
}

/// The configurations for liveness. At most one lease expires: if all did, nobody would be left to wait.
pub fn liveness_scenarios(scope: Scope) -> Vec<Scenario<Node>> {
    let mut systems = vec![
        ("a lock whose holder dies", expiring(lock(&[ALONE; 2])), 0),
        ("a barrier that is used again", twice(barrier(2, 2)), 0),
        ("a double barrier whose party dies", expiring(double(2)), 0),
        ("a counter and a duplicate", counter(&[1, 1]), 1),
        ("an election whose leader dies", election(), 0),
    ];
    if scope != Scope::Quick {
        systems.extend([
            ("a lock and a duplicate", lock(&[ALONE; 2]), 1),
            ("a double barrier and a duplicate", double(2), 1),
            ("a double barrier and an extra party", double(3), 0),
        ]);
    }
    let bounded = |(name, system, duplications)| {
        scenario(name, &system).bounds(Bounds {
            in_flight: 12,
            unsynced: 12,
            crashes: 0,
            duplications,
            ..Bounds::default()
        })
    };
    systems.into_iter().map(bounded).collect()
}

pub(crate) fn scenario(name: &str, system: &System) -> Scenario<Node> {
    let nodes = RESOURCE.0 + system.tasks.len() as u32;
    let scenario = Scenario::new(name, nodes, |id, _| (id, system.clone()));
    let scenario = properties::of(system, scenario.promises(4).copies(1).losses(0));
    if system.crashes {
        return scenario;
    }
    // Clients keep no disk here, so a higher budget of crashes must not apply to them.
    scenario.never_crashing((RESOURCE.0 + 1..=nodes).map(NodeId))
}

/// One client for each limit of holders.
pub(crate) fn lock(limits: &[u32]) -> System {
    System {
        tasks: limits.iter().copied().map(Task::Lock).collect(),
        ..System::default()
    }
}

pub(crate) fn fenced(clients: usize, writes_to: NodeId) -> System {
    System {
        expiring: clients as u64,
        writes_to: Some(writes_to),
        ..lock(&vec![ALONE; clients])
    }
}

fn election() -> System {
    System {
        election: true,
        ..expiring(lock(&[ALONE; 2]))
    }
}

pub(crate) fn barrier(clients: usize, parties: u32) -> System {
    System {
        tasks: vec![Task::Barrier(parties); clients],
        ..System::default()
    }
}

/// One client for each amount.
pub(crate) fn counter(amounts: &[i64]) -> System {
    System {
        tasks: amounts.iter().copied().map(Task::Counter).collect(),
        ..System::default()
    }
}

/// A double barrier for two parties.
fn double(clients: usize) -> System {
    System {
        double: true,
        ..barrier(clients, 2)
    }
}

fn twice(system: System) -> System {
    System {
        repeats: 1,
        ..system
    }
}

fn expiring(system: System) -> System {
    System {
        expiring: 1,
        ..system
    }
}

fn giving_up(system: System) -> System {
    System {
        giving_up: 1,
        ..system
    }
}
