//! The link between the proved rules and the production machines.
//!
//! A [`Mapping`] translates what a machine does into steps of its rules, and the rules evaluate their guards on each
//! step. One event of the machine is any number of steps. The mapping chooses their parameters, such as the quorum. A
//! wrong choice can make a correct run fail, but cannot make the rules take a step that they forbid.
//!
//! A mapping reads a node's state from its disk, so that a crash is no step. It reads from memory only what takes
//! effect before a sync: a leader's proposals, and what a node applies. For a replicated log, the runs also compare
//! each node's state machine with the result of the committed entries.
//!
//! The runs come from the simulator, from a small exhaustive search, and from the event logs of real clusters. This is
//! testing: it does not prove the machines.

#![warn(missing_docs)]

mod commit;
mod configurations;
mod executed;
mod logs;
mod mapping;
mod members;
mod multi_paxos;
mod paxos;
mod raft;
mod search;
mod simulation;
mod synod;
#[cfg(test)]
mod tests;
mod workload;
mod zab;

pub use mapping::{Departure, Link, Mapping};
pub use members::MEMBERS_MAX;
pub use raft::RaftMapping;

use executed::Digest;
use multi_paxos::MultiPaxosMapping;
use quorate_check::Checks;
use quorate_model::Scope;
use quorate_proof::Rules;
use quorate_rules as rules;
use quorate_simulator::Simulated;
use search::{Bounds, Search, Start};
use workload::{Registers, Replicated, Transactions, Workload};

/// A simulated run costs more than a plain one, and finds a wrong step without waiting for its consequences. So there is
/// one for this many plain runs.
const PLAIN_RUNS: u64 = 20;
/// The number of runs that is needed to take every action.
const RUNS_MIN: u64 = 24;

/// Adds the rules of the protocol that `checks` names and the checks against them, if it has rules.
pub fn add(checks: Checks, scope: Scope) -> Checks {
    let name = format!("{}-rules", checks.name());
    let Some(linked) = LINKED.iter().find(|one| one.simulation.name == name) else {
        return checks;
    };
    let mut checks = checks.rules(linked.rules);
    checks = checks.link_runs(&linked.simulation, |plain| RUNS_MIN.max(plain / PLAIN_RUNS));
    let [quick, longer] = linked.small_steps.map(Bounds::new);
    let mut searches = vec![("the proved rules, with 2 nodes", quick)];
    if scope != Scope::Quick {
        searches.push(("the proved rules, with 3 nodes", longer));
    }
    if let Some(mut bounds) = linked.large_steps {
        bounds.steps += u8::from(scope == Scope::Deep);
        searches.push(("the proved rules, in large steps", bounds));
    }
    for (title, bounds) in searches {
        checks = checks.task(Search::new(title, linked.start, bounds));
    }
    checks
}

/// The rules of one protocol, with their simulation and their searches.
struct Linked {
    rules: fn() -> Rules,
    simulation: Simulated,
    start: Start,
    /// The arguments of [`Bounds::new`] for a search with two nodes, and for one with three.
    small_steps: [[u8; 5]; 2],
    /// Only a replicated log has a search in large steps.
    large_steps: Option<Bounds>,
}

impl Linked {
    /// `name` is that of the simulation on the command line.
    const fn new<W: Workload>(
        name: &'static str,
        rules: fn() -> Rules,
        steps: [[u8; 5]; 2],
    ) -> Self {
        Linked {
            rules,
            simulation: Simulated {
                name,
                about: "the proved rules, with 2 to 7 nodes",
                is_mutant: false,
                run: simulation::simulate::<W>,
            },
            start: |nodes, is_recorded| search::start::<W>(W::config, nodes, is_recorded),
            small_steps: steps,
            large_steps: None,
        }
    }

    const fn log<W: Workload>(
        name: &'static str,
        rules: fn() -> Rules,
        writes: u8,
        changes: u8,
    ) -> Self {
        Linked {
            large_steps: Some(Bounds::new([3, writes, 4, 1, 4]).in_large_steps(changes)),
            ..Linked::new::<W>(name, rules, [[2, 1, 2, 1, 14], [3, 1, 2, 1, 10]])
        }
    }
}

/// A constant is compiled only where it is used, so the unit tests do not compile the simulations and searches again.
const LINKED: &[Linked] = &[
    Linked::log::<Replicated<RaftMapping<Digest>>>("raft-rules", rules::raft, 1, 2),
    Linked::log::<Replicated<zab::ZabMapping>>("zab-rules", rules::zab, 2, 0),
    Linked::log::<Replicated<MultiPaxosMapping>>("multi-paxos-rules", rules::multi_paxos, 2, 0),
    Linked::new::<Registers>(
        "paxos-rules",
        rules::paxos,
        [[2, 2, 1, 1, 12], [3, 2, 0, 1, 11]],
    ),
    Linked::new::<Transactions>(
        "commit-rules",
        rules::commit,
        [[2, 1, 1, 1, 14], [3, 2, 1, 0, 8]],
    ),
];
