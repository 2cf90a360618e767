//! The versions of the protocol between members.
//!
//! Each hello names the versions that its sender speaks, and two members need one in common. A message that a new version
//! adds is held back until [`Transport::members_below`](crate::Transport::members_below) is empty.

use parking_lot::Mutex;
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tonic::Status;

/// The protocol versions that this node speaks.
pub const PROTOCOL_VERSIONS: RangeInclusive<u32> = 6..=6;

/// Refuses a `peer` whose `newest` version this node no longer speaks. Call it before the rest of a hello or an introduction
/// is parsed, because such a peer may omit fields.
pub(crate) fn check_not_too_old(peer: NodeId, newest: u32) -> Result<(), Status> {
    match newest < *PROTOCOL_VERSIONS.start() {
        true => Err(Status::failed_precondition(format!(
            "{peer} runs a release before 0.8, which cannot work with 0.10 or later: upgrade all members to 0.9 first, \
             or stop them all and upgrade them together"
        ))),
        false => Ok(()),
    }
}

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

/// Whether two members that speak these versions have one in common.
pub(crate) fn overlap(ours: &RangeInclusive<u32>, theirs: &RangeInclusive<u32>) -> bool {
    ours.start() <= theirs.end() && theirs.start() <= ours.end()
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
    fn versions_overlap_if_one_is_common() {
        for (theirs, expected) in [(1..=1, false), (1..=2, true), (4..=9, true), (5..=9, false)] {
            assert_eq!(overlap(&(2..=4), &theirs), expected, "{theirs:?}");
            assert_eq!(overlap(&theirs, &(2..=4)), expected, "{theirs:?}");
        }
    }
}
