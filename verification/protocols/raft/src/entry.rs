//! Registers Raft with the checking tools, which compiles the generic checkers and the simulator for Raft's types. Unit
//! tests use none of these tools, so they are built without this module.

use crate::{liveness, simulation};
use quorate_check::Entry;
use quorate_model::{LivenessCheck, LivenessSearch, boxed};
use quorate_simulator::{Simulated, run_encoded};

/// The entry through which the checking tools find Raft's configurations and simulations.
pub static ENTRY: Entry = Entry {
    name: "raft",
    promise: "one log on all nodes; clients see one linearizable object, despite crashes",
    tour: "a command and two leaders",
    configurations: |scope| boxed(crate::scope(scope)),
    // Raft has the largest searches, so it gets the faster form, which takes longer to build.
    liveness: |scope| {
        let models = liveness::scope(scope)
            .into_iter()
            .map(LivenessSearch::typed);
        Vec::from_iter(models.map(|model| Box::new(model) as Box<dyn LivenessCheck>))
    },
    simulations: &[
        Simulated {
            name: "raft",
            about: "two to nine nodes and clients of a replicated ledger",
            is_mutant: false,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::RaftGroup::drawn_with_damage(random, simulation::Mutant::None)
                })
            },
        },
        Simulated {
            name: "raft-leases",
            about: "lease reads with the durations of production, and clocks that drift",
            is_mutant: false,
            run: |plan| run_encoded(plan, simulation::leases::drawn),
        },
        Simulated {
            name: "raft-amnesia",
            about: "mutant: a node loses its vote at a restart",
            is_mutant: true,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::RaftGroup::drawn(random, simulation::Mutant::Amnesia)
                })
            },
        },
        Simulated {
            name: "raft-lying-disks",
            about: "mutant: disks acknowledge a sync before the data is durable",
            is_mutant: true,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::RaftGroup::drawn(random, simulation::Mutant::LyingDisks)
                })
            },
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
