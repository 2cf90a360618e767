//! The model that the interactive explorer shows when it opens.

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
