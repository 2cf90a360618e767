//! The configuration that the explorer shows first.

use crate::Op::{Append, Read};
use crate::{Limits, RaftModel};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Returns a configuration with several writes and a read, whose bounds allow crashes and changes of leader.
pub fn playground() -> Box<dyn Configuration> {
    let limits = Limits {
        terms: 9,
        entries: 20,
        retries: 3,
        crashes: 3,
        waiting: 32,
        candidates: 3,
        heartbeats: true,
        scripts: vec![vec![Append(1), Append(2), Append(3)], vec![Append(4), Read]],
        ..Limits::default()
    };
    boxed(vec![RaftModel::new(PLAYGROUND, limits)]).swap_remove(0)
}
