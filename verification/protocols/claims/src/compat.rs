//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::liveness_scenarios;
use crate::system::Node;
use quorate_model::{Scenario, Scope};

/// The former name of [`liveness_scenarios`].
#[deprecated(since = "0.3.0", note = "renamed to `liveness_scenarios`")]
pub fn lively(scope: Scope) -> Vec<Scenario<Node>> {
    liveness_scenarios(scope)
}
