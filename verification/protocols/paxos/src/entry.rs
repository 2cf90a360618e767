//! Registers Paxos with the verification tools. Unit test builds exclude this module, which saves compiling the model
//! checker and the simulator for Paxos.

use crate::{Key, liveness, simulation};
use quorate_check::Entry;
use quorate_model::{boxed, liveness_checks};
use quorate_paxos::{Durable, Instance};
use quorate_simulator::{Simulated, run_encoded};

/// A deliberate bug that the simulator must detect: a restarting node forgets its promises and accepted proposals, and
/// keeps only its decided values.
fn keep_only_decisions(mut durable: Durable<Key, u8>) -> Durable<Key, u8> {
    let known = |_: &Key, instance: &mut Instance<u8>| instance.decided().is_some();
    durable.instances.retain(known);
    durable
}

/// The checks and simulations of Paxos, as listed in the verification tools' table of protocols.
pub static ENTRY: Entry = Entry {
    name: "paxos",
    promise: "a decision is made once, despite competing proposers and crashes",
    tour: "two proposers",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: |scope| liveness_checks(liveness::scope(scope)),
    simulations: &[
        Simulated {
            name: "paxos",
            about: "three or five nodes that make decisions, and clients that propose and read",
            is_mutant: false,
            run: |plan| run_encoded(plan, simulation::drawn),
        },
        Simulated {
            name: "paxos-amnesia",
            about: "mutant: a node loses its promises and accepted values at a restart",
            is_mutant: true,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::drawn(random).recovered(keep_only_decisions)
                })
            },
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
