//! The properties of a member's steps, which the model checker and the simulation share.
//!
//! The properties that compare stores, logs and disks are in `verification/protocols/stored`.

use crate::{Applier, Limits, Measured, Notes, Ordered};
use quorate_replicated::{Consensus, Index, RoleName};

/// A store that went back could answer a read with less than an earlier one saw.
pub const FORWARD: &str = "the index of a running store never decreases";
/// Otherwise a slow store would let the queue fill the memory.
pub const BACKLOG: &str = "a follower with a full backlog appends no entries";

/// The values of a running member that the properties compare.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    applied: Option<Index>,
    last: Index,
    marker: Option<Index>,
    is_follower: bool,
    backlog_bytes: u64,
}

impl Mark {
    /// The present values of the member with this `protocol` and `applier`.
    pub fn of<C: Measured, R: Measured>(
        protocol: &impl Consensus<Ordered<C>>,
        applier: &Applier<C, R>,
    ) -> Self {
        Mark {
            applied: applier.notes().map(Notes::applied),
            last: protocol.last_index(),
            marker: protocol.snapshot().map(|marker| marker.at.index),
            is_follower: protocol.role_name() == RoleName::Follower,
            backlog_bytes: applier.backlog_bytes(),
        }
    }
}

/// Checks one step of a member.
///
/// # Errors
///
/// The property that the step violates.
pub fn step(limits: &Limits, before: Mark, after: Mark) -> Result<(), &'static str> {
    let has_appended = after.last > before.last && after.marker == before.marker;
    let is_full = before.backlog_bytes >= limits.backlog_bytes;
    // A discarded store has no index, and serves no read.
    if after.applied.is_some() && after.applied < before.applied {
        Err(FORWARD)
    } else if has_appended && is_full && before.is_follower && after.is_follower {
        Err(BACKLOG)
    } else {
        Ok(())
    }
}
