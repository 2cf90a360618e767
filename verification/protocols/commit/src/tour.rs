//! Limits and models of two-phase commit, from which the command `four-protocols tour` builds its examples.

use crate::{CommitModel, Limits};
use quorate_model::{Fairness, Pattern};

/// Returns the limits for one transaction with a coordinator and two participants. No node crashes, and every resource
/// votes yes.
pub fn limits() -> Limits {
    crate::scopes::base()
}

/// Returns a model that also checks liveness. It assumes that resources answer, crashed nodes restart and no message is
/// lost.
pub fn liveness_model(name: &str, limits: Limits) -> CommitModel {
    CommitModel {
        liveness: crate::liveness::promises().fair(Pattern::requests(), Fairness::Weak),
        ..CommitModel::new(name, limits)
    }
}
