//! The configuration with which the explorer opens.

use crate::scopes::base;
use crate::{CommitModel, Limits};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Two transactions in which any participant may vote no. The bounds allow crashes.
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
