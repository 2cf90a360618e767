//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::liveness;
use crate::simulation::ZabRun;
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run_encoded};
use quorate_verify_consensus::simulation::{Group, Mutant};

type Ensemble = Group<ZabRun>;

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "zab",
    promise: "one history on all nodes, in primary order; clients see one linearizable object, despite crashes",
    tour: "synchronization by TRUNC and DIFF",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: liveness::scope,
    simulations: &[
        Simulated {
            name: "zab",
            about: "three to five nodes and clients of a replicated ledger, with snapshots, lost disks and damaged records",
            is_mutant: false,
            run: |plan| {
                run_encoded(plan, |random| {
                    Ensemble::drawn_with_damage(random, Mutant::None)
                })
            },
        },
        Simulated {
            name: "zab-amnesia",
            about: "mutant: a node loses its accepted epoch at a restart",
            is_mutant: true,
            run: |plan| run_encoded(plan, |random| Ensemble::drawn(random, Mutant::Amnesia)),
        },
        Simulated {
            name: "zab-lying-disks",
            about: "mutant: disks acknowledge a sync before the data is durable",
            is_mutant: true,
            run: |plan| run_encoded(plan, |random| Ensemble::drawn(random, Mutant::LyingDisks)),
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
