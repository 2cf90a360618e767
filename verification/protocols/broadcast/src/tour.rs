//! The part from which the command `four-protocols tour` builds its small liveness configurations.

use crate::{BroadcastModel, Limits};

/// A model with the liveness property, in which crashed members restart and no message is lost.
pub fn liveness_model(name: &str, limits: Limits) -> BroadcastModel {
    BroadcastModel {
        liveness: crate::liveness::eventual_delivery(),
        ..BroadcastModel::new(name, limits)
    }
}
