//! The protocol's entry in the table of protocols. Its engines are compiled here, and not for unit tests.

use crate::simulation;
use quorate_check::Entry;
use quorate_model::{Scope, boxed, liveness_checks};
use quorate_simulator::{Simulated, run};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "assembly",
    promise: "no accepted span is lost or stored twice; a trace is called complete only if it is",
    tour: "",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: |_| liveness_checks(crate::scope(Scope::Quick)),
    simulations: &[Simulated {
        name: "assembly",
        about: "one node that assembles traces, and senders of spans",
        is_mutant: false,
        run: |plan| run(plan, simulation::drawn),
    }],
    refinement: None,
};
