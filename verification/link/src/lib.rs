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
pub use search::{Bounds, Ending, Searched};

use executed::Digest;
use quorate_proof::Rules;
use quorate_simulator::{Plan, RunReport};
use workload::{Registers, Replicated, Transactions};

/// The name of the property that the link checks.
pub const PROPERTY: &str = "every step follows the proved rules";

/// A protocol that has rules and a mapping.
#[non_exhaustive]
pub struct Linked {
    /// The protocol's name in the table of protocols.
    pub protocol: &'static str,
    /// The name of the simulation on the command line.
    pub simulation: &'static str,
    /// Returns the rules.
    pub rules: fn() -> Rules,
    /// Executes one simulated run with two to seven nodes. Its coverage counts the steps of each action.
    pub simulate: fn(&Plan) -> RunReport,
    /// Visits every state within the bounds, until the second argument returns true.
    pub search: fn(&Bounds, &dyn Fn() -> bool) -> Searched,
    /// The bounds of a quick search with two nodes, and of a longer one with three.
    pub bounds: [Bounds; 2],
    /// The bounds of a search in large steps, which reaches a second leader; only for a replicated log.
    pub large_steps: Option<Bounds>,
}

/// All protocols that have rules.
#[cfg(not(test))]
pub static LINKED: &[Linked] = ALL;

/// A constant is compiled only where it is used, so the unit tests do not compile the simulations and searches again.
#[cfg_attr(test, allow(dead_code))]
const ALL: &[Linked] = &[
    Linked {
        protocol: "raft",
        simulation: "raft-rules",
        rules: quorate_rules::raft,
        simulate: simulation::simulate::<Replicated<RaftMapping<Digest>>>,
        search: search::search::<Replicated<RaftMapping<Digest>>>,
        bounds: [Bounds::new([2, 1, 2, 1, 14]), Bounds::new([3, 1, 2, 1, 10])],
        large_steps: Some(Bounds::new([3, 1, 4, 1, 4]).in_large_steps(2)),
    },
    Linked {
        protocol: "zab",
        simulation: "zab-rules",
        rules: quorate_rules::zab,
        simulate: simulation::simulate::<Replicated<zab::ZabMapping>>,
        search: search::search::<Replicated<zab::ZabMapping>>,
        bounds: [Bounds::new([2, 1, 2, 1, 14]), Bounds::new([3, 1, 2, 1, 10])],
        large_steps: Some(Bounds::new([3, 2, 4, 1, 4]).in_large_steps(0)),
    },
    Linked {
        protocol: "paxos",
        simulation: "paxos-rules",
        rules: quorate_rules::paxos,
        simulate: simulation::simulate::<Registers>,
        search: search::search::<Registers>,
        bounds: [Bounds::new([2, 2, 1, 1, 12]), Bounds::new([3, 2, 0, 1, 11])],
        large_steps: None,
    },
    Linked {
        protocol: "multi-paxos",
        simulation: "multi-paxos-rules",
        rules: quorate_rules::multi_paxos,
        simulate: simulation::simulate::<Replicated<multi_paxos::MultiPaxosMapping>>,
        search: search::search::<Replicated<multi_paxos::MultiPaxosMapping>>,
        bounds: [Bounds::new([2, 1, 2, 1, 14]), Bounds::new([3, 1, 2, 1, 10])],
        large_steps: Some(Bounds::new([3, 2, 4, 1, 4]).in_large_steps(0)),
    },
    Linked {
        protocol: "commit",
        simulation: "commit-rules",
        rules: quorate_rules::commit,
        simulate: simulation::simulate::<Transactions>,
        search: search::search::<Transactions>,
        bounds: [Bounds::new([2, 1, 1, 1, 14]), Bounds::new([3, 2, 1, 0, 8])],
        large_steps: None,
    },
];
