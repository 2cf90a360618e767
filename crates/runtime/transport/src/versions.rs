//! Members of two versions in one cluster: which of them exchange packets, and what is held back from the older ones.
//!
//! A cluster is upgraded one member after the other, so members of this release work with those of release 0.1:
//!
//! - Each hello names the protocol versions that its sender speaks. Two members need one in common.
//! - Whatever members of release 0.1 cannot read is held back until all have left that release. Each sender asks
//!   [`MembershipStatus::all_upgraded`].
//!
//! Members of release 0.1 have no identity. So their cluster is founded once all have left it (`founding.rs`), and that answers the
//! question.

use crate::members::MembershipStatus;
use std::ops::RangeInclusive;

/// The protocol versions that this node speaks.
pub const PROTOCOL_VERSIONS: RangeInclusive<u32> = 1..=1;

/// Whether two members that speak these versions have one in common.
pub(crate) fn overlap(ours: &RangeInclusive<u32>, theirs: &RangeInclusive<u32>) -> bool {
    ours.start() <= theirs.end() && theirs.start() <= ours.end()
}

impl MembershipStatus {
    /// Whether all members run a release that reads everything that this one writes: check it before anything is sent
    /// or written that release 0.1 does not know. `None` if this member takes no part in a cluster, now or at all.
    pub fn all_upgraded(&self) -> Option<bool> {
        match self {
            MembershipStatus::Founded => Some(true),
            MembershipStatus::Upgrading(_) => Some(false),
            MembershipStatus::Waiting(_)
            | MembershipStatus::Joining(_)
            | MembershipStatus::Refused(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_overlap_if_one_is_common() {
        for (theirs, expected) in [(1..=1, false), (1..=2, true), (4..=9, true), (5..=9, false)] {
            assert_eq!(overlap(&(2..=4), &theirs), expected, "{theirs:?}");
            assert_eq!(overlap(&theirs, &(2..=4)), expected, "{theirs:?}");
        }
    }
}
