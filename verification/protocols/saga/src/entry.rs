//! The protocol's entry in the table of protocols. Its engines are compiled here, and not for unit tests.

use crate::simulation;
use quorate_check::Entry;
use quorate_model::{Scope, boxed, liveness_checks};
use quorate_simulator::{Simulated, run};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "saga",
    promise: "every step takes effect once, or all completed steps are undone",
    tour: "a step that is refused",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: |_| liveness_checks(crate::scope(Scope::Quick)),
    simulations: &[Simulated {
        name: "saga",
        about: "sagas of up to six steps, some of which are refused",
        is_mutant: false,
        run: |plan| run(plan, simulation::drawn),
    }],
    refinement: None,
};
