//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::simulation;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run_encoded};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "swim",
    promise: "a crashed member is declared dead by all, a live one is not suspected for ever, and stale reports change nothing",
    tour: "two members and a crash",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: crate::liveness,
    simulations: &[Simulated {
        name: "swim",
        about: "two to five failure detectors, some of which stay down",
        is_mutant: false,
        run: |plan| run_encoded(plan, simulation::drawn),
    }],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
