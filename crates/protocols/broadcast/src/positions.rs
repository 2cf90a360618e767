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
    let senders = received.iter();
    let former = senders.filter(|(sender, _)| config.slot(*sender).is_none());
    let senders = (config.members.len() + former.count()) as u64;
    let parts = [
        total(received)
            .saturating_add(1)
            .saturating_mul(STRIDE)
            .min(SKIPPED_MAX),
        // The next two bound the member's deliveries, because no sender is more than a window ahead of the peer.
        total(received),
        senders.saturating_mul(config.window_messages as u64),
        // If the peer has only discarded messages since the previous restore, the others must not get lower positions.
        total(skipped),
    ];
    parts.into_iter().fold(0, u64::saturating_add)
}

/// A restored member will deliver messages at positions that its application has already processed.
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
    /// Checks that a restored member continues above `processed`, the last position that its application has processed.
    /// Call this on the restored ledger, before the member starts. It also applies after the repair of a log of which
    /// nothing was intact.
    ///
    /// # Errors
    ///
    /// The member would reuse positions. That can happen if it was restored or repaired before, and the group has
    /// broadcast hardly any messages since. The application must then forget its position, or it would skip new messages.
    pub fn check_new_positions(&self, processed: u64) -> Result<(), PositionsReused> {
        let first = self.consumed().saturating_add(1);
        match first > processed {
            true => Ok(()),
            false => Err(PositionsReused { first, processed }),
        }
    }
}
