//! The model configuration that the interactive state explorer shows when it starts.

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
