//! The way of a command or a query from its caller to the protocol.

pub(super) mod announce;
pub(super) mod anywhere;
pub(super) mod batches;
pub(super) mod leader;
pub(super) mod relay;
pub(super) mod sessions;
