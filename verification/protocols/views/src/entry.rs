//! The protocol's entry in the table of protocols. Its engines are compiled here.

use crate::{feed, registers, transactions};
use quorate_check::Entry;
use quorate_model::{boxed, liveness_checks};
use quorate_simulator::{Simulated, run, run_encoded};

/// The entry through which engines and commands find the protocol.
pub static ENTRY: Entry = Entry {
    name: "views",
    promise: "members change, and no record of a majority is lost",
    tour: "a member leaves",
    configurations: |scope| boxed(crate::scope(scope)),
    liveness: |_| liveness_checks(crate::scopes::liveness()),
    simulations: &[
        Simulated {
            name: "views",
            about: "nodes that decide registers while members change",
            is_mutant: false,
            run: |plan| run_encoded(plan, registers::drawn),
        },
        Simulated {
            name: "views-feed",
            about: "nodes that broadcast while members change",
            is_mutant: false,
            run: |plan| run_encoded(plan, feed::drawn),
        },
        Simulated {
            name: "views-transactions",
            about: "nodes that commit transactions while members change",
            is_mutant: false,
            run: |plan| run(plan, transactions::drawn),
        },
    ],
    refinement: None,
};
