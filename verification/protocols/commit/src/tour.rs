//! The parts from which the command `four-protocols tour` builds its small configurations.

use crate::{CommitModel, Limits};
use quorate_model::{Fairness, Pattern};

/// One transaction of a coordinator and two participants, without faults.
pub fn limits() -> Limits {
    crate::scopes::base()
}

/// A model with the liveness properties, in which resources answer, crashed nodes restart and no message is lost.
pub fn liveness_model(name: &str, limits: Limits) -> CommitModel {
    CommitModel {
        liveness: crate::liveness::promises().fair(Pattern::requests(), Fairness::Weak),
        ..CommitModel::new(name, limits)
    }
}
