//! Whether a member's copy is current, complete and equal to the others, and the way out after a lost majority.

pub(super) mod compared;
pub(super) mod data_loss;
pub(super) mod health;
pub(super) mod position;
pub(super) mod salvage;
pub(super) mod store_lags;
