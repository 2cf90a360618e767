//! The protocol's entry in the table of protocols. Its engines are compiled here, and not for unit tests.

use crate::{flawed_scope, liveness_scope, scope, simulation};
use quorate_check::Entry;
use quorate_model::{Configuration, boxed, liveness_checks};
use quorate_simulator::Simulated;

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "stored",
    promise: "a store on disk applies each committed command once, across crashes, log cuts and transfers",
    tour: "one member cuts its log",
    configurations: |size| {
        let mut all = boxed(scope(size));
        let flawed = flawed_scope(size).into_iter();
        all.extend(flawed.map(|design| Box::new(design) as Box<dyn Configuration>));
        all
    },
    liveness: |size| liveness_checks(liveness_scope(size)),
    simulations: &[Simulated {
        name: "stored",
        about: "stores on three to five members of Raft, Multi-Paxos or ZAB",
        is_mutant: false,
        run: simulation::simulate,
    }],
    refinement: None,
};
