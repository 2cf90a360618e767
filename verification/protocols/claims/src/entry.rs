//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::{attendance, leases, rebuilt, simulation};
use quorate_check::Entry;
use quorate_model::boxed;
use quorate_simulator::{Simulated, run};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "claims",
    promise: "no write of an earlier holder is accepted after one of a later holder, despite pauses, expiry and message loss",
    tour: "a lock with fencing tokens",
    configurations: |scope| {
        let mut all = boxed(crate::scope(scope));
        all.extend(boxed(vec![leases::scenario()]));
        all.extend(boxed(vec![attendance::scenario()]));
        all.extend(boxed(vec![rebuilt::scenario()]));
        all
    },
    liveness: crate::liveness,
    simulations: &[Simulated {
        name: "claims",
        about: "clients of locks, semaphores, elections, barriers and counters, and a protected resource",
        is_mutant: false,
        run: |plan| run(plan, simulation::drawn),
    }],
    refinement: None,
};
