//! Limits and models of two-phase commit, from which the command `four-protocols tour` builds its examples.

use crate::{CommitModel, Limits};
use quorate_model::{Fairness, Pattern};

/// Returns the limits for one transaction with a coordinator and two participants. No node crashes, and every resource
/// votes yes.
pub fn limits() -> Limits {
    crate::scopes::base()
}

/// Returns a model that also checks liveness. Any one message may be lost. The model assumes that resources answer, crashed
/// nodes restart, and timers fire only when nothing is in flight.
pub fn liveness_model(name: &str, limits: Limits) -> CommitModel {
    let liveness = crate::liveness::promises()
        .fair(Pattern::requests(), Fairness::Weak)
        .fair(Pattern::timers(), Fairness::Strong)
        .losses(1)
        .timely("timers fire only when nothing is in flight", 0, |moment| {
            moment.is_quiet()
        });
    CommitModel {
        liveness,
        ..CommitModel::new(name, limits)
    }
}
