//! Registers two-phase commit in the table of protocols that the verification commands use.
//!
//! This module is left out of unit test builds, so that they need not compile the model checker and simulator for
//! two-phase commit.

use crate::{liveness, replacement, service, simulation};
use quorate_check::Entry;
use quorate_model::{boxed, liveness_checks};
use quorate_simulator::{Simulated, run_encoded};

/// Lists the model configurations, liveness checks, simulations and refinement check of two-phase commit, so that the
/// verification commands can run them.
pub static ENTRY: Entry = Entry {
    name: "commit",
    promise: "a transaction takes effect at every participant or at none, despite crashes",
    tour: "two participants and a crash",
    configurations: |scope| {
        let mut all = boxed(crate::scope(scope));
        all.extend(boxed(replacement::scope(scope)));
        all.extend(boxed(service::scope(scope)));
        all
    },
    liveness: |scope| {
        let mut all = liveness_checks(liveness::scope(scope));
        all.extend(liveness_checks(service::scope(scope)));
        all
    },
    simulations: &[
        Simulated {
            name: "commit",
            about: "two to five nodes that commit transactions, their resources and callers",
            is_mutant: false,
            run: |plan| run_encoded(plan, simulation::drawn),
        },
        Simulated {
            name: "commit-service",
            about: "transactions while members are removed and replaced, with an operator",
            is_mutant: false,
            run: |plan| run_encoded(plan, service::simulation::drawn),
        },
        Simulated {
            name: "commit-amnesia",
            about: "mutant: a coordinator loses its commit decisions at a restart",
            is_mutant: true,
            run: |plan| {
                run_encoded(plan, |random| {
                    simulation::drawn(random).recovered(|mut durable| {
                        durable.committed.clear();
                        durable
                    })
                })
            },
        },
    ],
    #[cfg(feature = "refinement")]
    refinement: Some(&crate::refinement::COMPARED),
    #[cfg(not(feature = "refinement"))]
    refinement: None,
};
