//! The configurations with which the explorers open.

use crate::{BroadcastModel, Limits};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Three members that broadcast two messages each at arbitrary times. The bounds allow crashes and retransmissions.
pub fn playground() -> Box<dyn Configuration> {
    let limits = Limits {
        broadcasts: vec![2, 2, 2],
        window: 8,
        replies: false,
        repairers: vec![1, 2, 3],
        repair_freely: true,
        crashes: 3,
        crashing: vec![1, 2, 3],
        waiting: 32,
        ..Limits::default()
    };
    boxed(vec![BroadcastModel::new(PLAYGROUND, limits)]).swap_remove(0)
}

/// Returns the configuration for stateright's page, which searches it in seconds without optimisation.
///
/// One of three members answers a message, and the answer may overtake it.
pub fn small() -> Box<dyn Configuration> {
    let limits = Limits {
        in_flight: 2,
        ..Limits::default()
    };
    boxed(vec![BroadcastModel::new("a message and its reply", limits)]).swap_remove(0)
}
