//! The delivery positions of a member that has lost all knowledge of its earlier ones.
//!
//! The member must continue above every position that it has used, but its peers know neither those positions nor how
//! often it was restored. They know only how many messages the group has broadcast. So each message that a peer has
//! received raises the first position by [`STRIDE`], which is far more than a delivery raises it. A later restore thus
//! overtakes an earlier one as soon as the peer has received more messages.
//!
//! If the peer has received none, it has the same state at both restores, and no rule can give different positions.
//! [`Ledger::check_new_positions`] reports that case.

use crate::{Clock, Config, Ledger, Payload};
use std::fmt;

/// The positions that a restore skips for each message of the group. One message is enough to overtake the previous
/// restore if the messages that it copied, and the windows of all members, are together at most this many.
///
/// The value must never decrease, so it does not depend on the configuration.
pub(crate) const STRIDE: u64 = 1 << 20;

/// The limit on the skipped positions, which leaves room for further deliveries. It is reached after 2^42 messages.
const SKIPPED_MAX: u64 = 1 << 62;

/// The sum of all counts.
pub(crate) fn total(clock: &Clock) -> u64 {
    let counts = clock.iter().map(|(_, count)| count);
    counts.fold(0, u64::saturating_add)
}

/// Returns the position after which a restored member delivers. `received` counts the messages that a peer has received.
/// `skipped` counts those that the member does not deliver.
pub(crate) fn after_restore(config: &Config, received: &Clock, skipped: &Clock) -> u64 {
    let parts = [
        total(received)
            .saturating_add(1)
            .saturating_mul(STRIDE)
            .min(SKIPPED_MAX),
        deliveries_max(config, received),
        // If the peer has only discarded messages since the previous restore, the others must not get lower positions.
        total(skipped),
    ];
    parts.into_iter().fold(0, u64::saturating_add)
}

/// Bounds a member's deliveries by what a peer has `received`. No sender is more than a window ahead of that peer.
pub(crate) fn deliveries_max(config: &Config, received: &Clock) -> u64 {
    let senders = received.iter();
    let former = senders.filter(|(sender, _)| config.slot(*sender).is_none());
    let senders = (config.members.len() + former.count()) as u64;
    total(received).saturating_add(senders.saturating_mul(config.window_messages as u64))
}

/// A restored member may deliver new messages at positions that its application has already processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PositionsReused {
    /// The position of the member's first delivery.
    pub first: u64,
    /// The last position that the application has processed.
    pub processed: u64,
}

impl std::error::Error for PositionsReused {}

impl fmt::Display for PositionsReused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PositionsReused { first, processed } = self;
        write!(
            f,
            "the restored member delivers from position {first}, but the application has processed \
             positions up to {processed}"
        )
    }
}

impl<P: Payload> Ledger<P> {
    /// Whether a restore, a join or a repair has given this member new positions. Only these skip positions.
    pub(crate) fn is_recovered(&self) -> bool {
        self.position() != total(self.delivered())
    }

    /// Checks that an application may ignore the deliveries up to `processed`, the last position that it has processed.
    ///
    /// Call this at **every** start, on the durable ledger and before the machine starts. On a `Node`, that is in the
    /// callback of `spawn_recovered`. After an error, durably reset the saved position to 0 before the callback returns.
    /// An application that does so never misses a message because of its position, wherever it crashes.
    ///
    /// # Errors
    ///
    /// The member may reuse positions. That happens if it is restored or repaired a second time, and the group has
    /// broadcast hardly any messages since the first time.
    ///
    /// A second restore can write exactly the same records as the first, so a ledger cannot distinguish it from a restart.
    /// A member that has ever joined, been restored, or been repaired with new positions therefore also returns the error
    /// at an ordinary restart, if `processed` is beyond its durable [`consumed`](Self::consumed) position. Its application
    /// then processes the unconsumed messages twice. A change of members before the first message counts as a join. To avoid that, save a vector clock instead of a position, as the
    /// [crate's introduction](crate) describes.
    pub fn check_new_positions(&self, processed: u64) -> Result<(), PositionsReused> {
        let first = self.consumed().saturating_add(1);
        // A delivery is durable before it is output, so a member that has kept its log still has all its positions.
        let is_redelivery = !self.is_recovered() && processed <= self.position();
        match first > processed || is_redelivery {
            true => Ok(()),
            false => Err(PositionsReused { first, processed }),
        }
    }
}
