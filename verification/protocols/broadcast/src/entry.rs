//! Registers causal broadcast with the model checker, the simulator and the command-line tools. Unit tests are built
//! without this module, because it instantiates the generic checkers, which are slow to compile.

use crate::{histories, liveness, simulation};
use quorate_broadcast::Ledger;
use quorate_check::Entry;
use quorate_model::{boxed, liveness_checks};
use quorate_simulator::{Simulated, run_encoded};

/// The entry through which the model checker, the simulator and the command-line tools find this protocol.
pub static ENTRY: Entry = Entry {
    name: "broadcast",
    promise: "every member delivers every message, each after its causes, despite crashes",
    tour: "a question and its answer",
    configurations: |scope| {
        let mut all = boxed(crate::scope(scope));
        all.extend(boxed(histories::scope(scope)));
        all
    },
    liveness: |scope| liveness_checks(liveness::scope(scope)),
    simulations: &[
        Simulated {
            name: "broadcast",
            about: "two to five members of a causal broadcast, and applications that answer each other",
            is_mutant: false,
            run: |plan| run_encoded(plan, simulation::drawn),
        },
        Simulated {
            name: "broadcast-amnesia",
            about: "mutant: a member of a causal broadcast restarts with an empty disk",
            is_mutant: true,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::drawn(random).recovered(|_| Ledger::default())
                })
            },
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
