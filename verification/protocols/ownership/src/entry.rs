//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::operations::{Addresses, Founders, Logs, Repairs, Stores, configurations};
use crate::simulation;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "ownership",
    promise: "every slot has one owner, only necessary slots move, and lost copies are re-created, while members fail, join and leave",
    tour: "a member is lost",
    configurations: |scope| {
        let mut all = boxed(crate::scope(scope));
        all.extend(boxed(configurations::<Addresses>()));
        all.extend(boxed(configurations::<Founders>()));
        all.extend(boxed(configurations::<Stores>()));
        all.extend(boxed(configurations::<Repairs>()));
        all.extend(boxed(configurations::<Logs>()));
        all
    },
    liveness: crate::liveness,
    simulations: &[Simulated {
        name: "ownership",
        about: "a cluster of collectors in which one node joins and one leaves",
        is_mutant: false,
        run: |plan| run(plan, simulation::drawn),
    }],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
