//! The configuration with which the explorer opens.

use crate::Op::{Propose, Read};
use crate::{Limits, PaxosModel};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Two competing proposers and a reader, which each use two keys. The bounds allow crashes and further rounds.
pub fn playground() -> Box<dyn Configuration> {
    let limits = Limits {
        scripts: vec![
            vec![Propose(1, 7), Propose(2, 7)],
            vec![Propose(1, 8), Propose(2, 8)],
            vec![Read(1), Read(2)],
        ],
        rounds: 9,
        retries: 3,
        crashes: 3,
        repeats: true,
        ..Limits::default()
    };
    boxed(vec![PaxosModel::new(PLAYGROUND, limits)]).swap_remove(0)
}
