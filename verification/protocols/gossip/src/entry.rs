//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::simulation;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run_encoded};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "gossip",
    promise: "replicas that accept writes alone converge, no deleted key returns, and tokens give the session guarantees",
    tour: "a put and a delete",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: crate::liveness,
    simulations: &[Simulated {
        name: "gossip",
        about: "two to four replicas with causal sessions, skewed clocks, changing members and lost disks",
        is_mutant: false,
        run: |plan| run_encoded(plan, simulation::drawn),
    }],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
