//! The model for the tour in `examples/four-protocols`.

use crate::{Limits, Options, PaxosModel};
use quorate_model::Protocol;

/// Returns a model in which the `steady` nodes never crash. It shares its compiled code with the built-in checks.
pub fn safety_model(name: &str, limits: Limits, steady: Vec<u32>) -> impl Protocol + use<> {
    let options = Options {
        steady,
        ..Options::default()
    };
    PaxosModel::with_options(name, limits, options)
}
