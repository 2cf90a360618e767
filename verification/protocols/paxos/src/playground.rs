//! The configurations with which the explorers open.

use crate::Op::{Propose, Read};
use crate::{Limits, Options, PaxosModel};
use quorate_check::PLAYGROUND;
use quorate_model::{Configuration, boxed};

/// Returns a model with two competing proposers and a reader, each of which uses two keys. The model allows three
/// crashes and nine rounds.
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
    let model = PaxosModel::with_options(PLAYGROUND, limits, Options::default());
    boxed(vec![model]).swap_remove(0)
}

/// Returns the configuration for stateright's page, which searches it in seconds without optimisation.
///
/// Two of three nodes propose different values, and one may have to retry with a higher ballot.
pub fn small() -> Box<dyn Configuration> {
    let limits = Limits {
        rounds: 2,
        crashes: 0,
        in_flight: 1,
        ..Limits::default()
    };
    let name = "two competing proposals";
    let model = PaxosModel::with_options(name, limits, Options::default());
    boxed(vec![model]).swap_remove(0)
}
