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
//!
//! Later additions are held back by protocol version: the sender asks
//! [`Transport::members_below`](crate::Transport::members_below).

use crate::members::MembershipStatus;
use parking_lot::Mutex;
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The protocol versions that this node speaks. Releases 0.1 and 0.2 speak only version 1, and release 0.3 up to 2.
/// Version 3 adds checksums of states, and version 4 requests for a read index without a query. Release 0.5 adds
/// version 5, with probes of links. Release 0.8 adds version 6, whose notices of a long step name their group.
pub const PROTOCOL_VERSIONS: RangeInclusive<u32> = 1..=6;

/// The newest protocol version that each peer has announced since this node started.
#[derive(Default)]
pub(crate) struct Announced(Mutex<BTreeMap<NodeId, u32>>);

impl Announced {
    pub(crate) fn record(&self, peer: NodeId, versions: &RangeInclusive<u32>) {
        self.0.lock().insert(peer, *versions.end());
    }

    /// The `peers` that have announced nothing, or only versions below `version`.
    pub(crate) fn below(
        &self,
        version: u32,
        peers: impl IntoIterator<Item = NodeId>,
    ) -> Vec<NodeId> {
        let newest = self.0.lock();
        let lacks = |peer: &NodeId| newest.get(peer).is_none_or(|newest| *newest < version);
        peers.into_iter().filter(lacks).collect()
    }
}

/// The newest protocol version of the node that sent `introduction`. Releases 0.2 and 0.3 do not state it, but only
/// the latter lists its consensus protocols.
pub(crate) fn newest_of(introduction: &crate::proto::Introduction) -> u32 {
    match introduction.version {
        0 if introduction.protocols.is_some() => 2,
        0 => 1,
        version => version,
    }
}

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
    fn a_peer_counts_as_older_until_its_latest_hello_has_the_version() {
        let peers = [1, 2, 3].map(NodeId);
        let announced = Announced::default();
        announced.record(peers[0], &(1..=2));
        announced.record(peers[1], &(1..=1));
        assert_eq!(announced.below(2, peers), peers[1..]);
        announced.record(peers[0], &(1..=1));
        announced.record(peers[1], &(1..=2));
        announced.record(peers[2], &(2..=3));
        assert_eq!(announced.below(2, peers), peers[..1]);
    }

    #[test]
    fn the_version_of_an_earlier_release_is_inferred_from_its_introduction() {
        let mut introduction = crate::proto::Introduction::default();
        assert_eq!(newest_of(&introduction), 1);
        introduction.protocols = Some(Default::default());
        assert_eq!(newest_of(&introduction), 2);
        introduction.version = 3;
        assert_eq!(newest_of(&introduction), 3);
    }

    #[test]
    fn versions_overlap_if_one_is_common() {
        for (theirs, expected) in [(1..=1, false), (1..=2, true), (4..=9, true), (5..=9, false)] {
            assert_eq!(overlap(&(2..=4), &theirs), expected, "{theirs:?}");
            assert_eq!(overlap(&theirs, &(2..=4)), expected, "{theirs:?}");
        }
    }
}
