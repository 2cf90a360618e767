//! The configurations with which the explorers open.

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

/// Returns the configuration for stateright's page, which searches it in seconds without optimisation.
///
/// Two candidates compete for one term, a client appends a command, and any node may crash.
pub fn small() -> Box<dyn Configuration> {
    let limits = Limits {
        terms: 1,
        crashes: 1,
        in_flight: 1,
        scripts: vec![vec![Append(1)]],
        ..Limits::default()
    };
    boxed(vec![RaftModel::new(
        "two candidates, a command and a crash",
        limits,
    )])
    .swap_remove(0)
}
