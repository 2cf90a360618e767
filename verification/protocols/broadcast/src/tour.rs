//! A helper for the command `four-protocols tour`, which uses it to build small models for liveness checks.

use crate::{BroadcastModel, Limits};

/// Returns a model that checks whether every member eventually delivers every message. It assumes that crashed members
/// restart, and that no message is lost.
pub fn liveness_model(name: &str, limits: Limits) -> BroadcastModel {
    BroadcastModel {
        liveness: crate::liveness::eventual_delivery(),
        ..BroadcastModel::new(name, limits)
    }
}
