//! A helper for the command `four-protocols tour`, which uses it to build small models for liveness checks.

use crate::{BroadcastModel, Limits};
use quorate_broadcast::Timer;

/// Returns a model that checks whether every member eventually delivers every message. The network may lose any one
/// message. The model assumes that crashed members restart, and that repair timers fire only when nothing is in flight.
pub fn liveness_model(name: &str, limits: Limits) -> BroadcastModel {
    let liveness = crate::liveness::eventual_delivery().losses(1).timely(
        "repair timers fire only when nothing is in flight",
        0,
        |moment| moment.timer != Timer::Repair || moment.is_quiet(),
    );
    BroadcastModel {
        liveness,
        ..BroadcastModel::new(name, limits)
    }
}
