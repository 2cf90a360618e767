//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::simulation::simulate;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::Simulated;
use quorate_verify_consensus::simulation::Mutant;

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "multi-paxos",
    promise: "one value in each slot, executed in order; clients see one linearizable object, despite crashes",
    tour: "slots out of order",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: crate::liveness,
    simulations: &[
        Simulated {
            name: "multi-paxos",
            about: "three to five nodes and clients of a replicated ledger",
            is_mutant: false,
            run: |plan| simulate(plan, Mutant::None),
        },
        Simulated {
            name: "multi-paxos-amnesia",
            about: "mutant: an acceptor loses its promise at a restart",
            is_mutant: true,
            run: |plan| simulate(plan, Mutant::Amnesia),
        },
        Simulated {
            name: "multi-paxos-lying-disks",
            about: "mutant: disks acknowledge a sync before the data is durable",
            is_mutant: true,
            run: |plan| simulate(plan, Mutant::LyingDisks),
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
