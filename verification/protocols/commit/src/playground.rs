//! The configurations with which the explorers open.

use crate::scopes::base;
use crate::{CommitModel, Limits};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Returns a configuration with two transactions, in which any participant may vote no and nodes may crash.
pub fn playground() -> Box<dyn Configuration> {
    let limits = Limits {
        transactions: vec![(1, vec![2, 3]); 2],
        refusals: 4,
        remembered: 2,
        crashes: 3,
        promises: 32,
        ..base()
    };
    boxed(vec![CommitModel::new(PLAYGROUND, limits)]).swap_remove(0)
}

/// Returns the configuration for stateright's page, which searches it in seconds without optimisation.
///
/// The coordinator of two participants may crash at any moment, which can abort or block the transaction.
pub fn small() -> Box<dyn Configuration> {
    let limits = Limits {
        crashes: 1,
        steady: vec![2, 3],
        impatience: false,
        in_flight: 2,
        unsynced: 1,
        promises: 3,
        ..base()
    };
    boxed(vec![CommitModel::new(
        "a transaction whose coordinator crashes",
        limits,
    )])
    .swap_remove(0)
}
