//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::simulation;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "outbox",
    promise: "every accepted item reaches every replica that keeps answering, in order, despite losses and crashes",
    tour: "a crash",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: crate::liveness,
    simulations: &[
        Simulated {
            name: "outbox",
            about: "two to five nodes that replicate to each other through small outboxes",
            is_mutant: false,
            run: |plan| run(plan, simulation::drawn),
        },
        Simulated {
            name: "outbox-lying-disks",
            about: "mutant: disks acknowledge a sync before the data is durable",
            is_mutant: true,
            run: |plan| run(plan, |random| simulation::drawn(random).lying_disks()),
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
