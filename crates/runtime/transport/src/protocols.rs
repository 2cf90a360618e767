//! The consensus protocol of each replicated group. Members that disagree about one must not exchange packets: messages
//! do not name their protocol, and one protocol's bytes can decode as another's.

use crate::proto;
use quorate_machine::GroupId;
use std::collections::BTreeMap;

/// The protocols that a member announces, by group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Protocols(BTreeMap<GroupId, String>);

impl Protocols {
    pub(crate) fn insert(&mut self, group: GroupId, name: &str) {
        self.0.insert(group, name.into());
    }

    pub(crate) fn remove(&mut self, group: GroupId) {
        self.0.remove(&group);
    }

    /// The protocol of `group`; `None` if the member does not run that group.
    pub(crate) fn of(&self, group: GroupId) -> Option<&str> {
        self.0.get(&group).map(String::as_str)
    }

    /// This member's protocol and the peer's, for the first group that the two run with different protocols.
    pub(crate) fn conflict<'a>(&'a self, peer: &'a Self) -> Option<(&'a str, &'a str)> {
        self.0.iter().find_map(|(group, ours)| {
            let theirs = peer.of(*group).filter(|theirs| theirs != ours)?;
            Some((ours.as_str(), theirs))
        })
    }
}

impl From<Option<proto::Protocols>> for Protocols {
    fn from(protocols: Option<proto::Protocols>) -> Self {
        let groups = protocols.unwrap_or_default().groups.into_iter();
        Protocols(groups.map(|(group, name)| (GroupId(group), name)).collect())
    }
}

impl From<Protocols> for Option<proto::Protocols> {
    fn from(protocols: Protocols) -> Self {
        let groups = protocols.0.into_iter();
        let groups = groups.map(|(group, name)| (group.0, name)).collect();
        Some(proto::Protocols { groups })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(groups: &[(u64, &str)]) -> Protocols {
        let mut protocols = Protocols::default();
        for (group, name) in groups {
            protocols.insert(GroupId(*group), name);
        }
        Option::<proto::Protocols>::from(protocols).into()
    }

    #[test]
    fn only_groups_that_both_members_run_can_conflict() {
        let ours = running(&[(1, "raft"), (7, "zab")]);
        assert_eq!(ours.conflict(&running(&[])), None);
        assert_eq!(ours.conflict(&running(&[(1, "raft"), (8, "zab")])), None);
        let theirs = running(&[(1, "raft"), (7, "multi-paxos")]);
        let expected = ("zab", "multi-paxos");
        assert_eq!(ours.conflict(&theirs), Some(expected));
    }
}
