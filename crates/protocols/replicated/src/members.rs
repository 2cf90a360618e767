//! Membership: voters, learners, and the majorities that decide.
//!
//! Membership is stored in the log. A [`Payload::Members`](crate::Payload::Members) entry takes effect on a node as
//! soon as it is appended, committed or not, and is reverted if it is truncated. Before the first such entry,
//! [`Config::members`](crate::Config::members) applies.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_machine::{NodeId, committed_by_majority, majority};
use std::fmt;

/// A configuration of the group. All lists are ascending.
///
/// | | `voters` | `outgoing` | `next` |
/// |---|---|---|---|
/// | settled | all members | – | – |
/// | learning | the old voters | – | the new voters |
/// | joint | the new voters | the old voters | – |
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Members {
    /// The voting members: a majority of them decides.
    pub voters: Vec<NodeId>,
    /// The old voters during joint consensus. A majority of them is needed as well.
    pub outgoing: Vec<NodeId>,
    /// The target voters of a change that is waiting for new members to catch up. Until then the new members are
    /// *learners*: they receive the log but do not vote.
    pub next: Vec<NodeId>,
    /// The members' addresses, in the application's own format. The protocol does not read them.
    pub context: Bytes,
}

impl Members {
    /// A settled configuration.
    pub fn new(voters: impl IntoIterator<Item = NodeId>, context: Bytes) -> Self {
        Members {
            voters: ascending(voters),
            context,
            ..Members::default()
        }
    }

    /// Whether no change is under way.
    pub fn is_settled(&self) -> bool {
        self.outgoing.is_empty() && self.next.is_empty()
    }

    /// Whether two majorities are needed.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The new members that are catching up and do not vote yet.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> {
        let next = self.next.iter().copied();
        next.filter(|member| !self.voters.contains(member))
    }

    /// All voters and learners, in ascending order.
    pub fn all(&self) -> Vec<NodeId> {
        let voters = self.voters.iter().chain(&self.outgoing).copied();
        ascending(voters.chain(self.learners()))
    }

    /// Whether the vote of `node` counts.
    pub fn has_vote(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether `node` is sent the log.
    pub fn contains(&self, node: NodeId) -> bool {
        self.has_vote(node) || self.next.contains(&node)
    }

    /// Whether the voters for which `agrees` is true are a majority. A joint configuration needs a majority of both the
    /// old and the new voters.
    pub fn decide(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let is_majority = |voters: &[NodeId]| {
            let agreeing = voters.iter().filter(|voter| agrees(**voter));
            agreeing.count() >= majority(voters.len())
        };
        is_majority(&self.voters) && (self.outgoing.is_empty() || is_majority(&self.outgoing))
    }

    /// The highest value that a majority has reached. In a joint configuration, both majorities must have reached it.
    pub fn reached<T: Ord + Copy + Default>(&self, value: impl Fn(NodeId) -> T) -> T {
        let reached = |voters: &[NodeId]| {
            let mut values: Vec<T> = voters.iter().map(|voter| value(*voter)).collect();
            committed_by_majority(&mut values)
        };
        let new = reached(&self.voters).unwrap_or_default();
        reached(&self.outgoing).map_or(new, |old| old.min(new))
    }

    /// The configuration that results when the current change completes.
    pub fn settled(&self) -> Members {
        let voters = if self.next.is_empty() {
            &self.voters
        } else {
            &self.next
        };
        Members::new(voters.iter().copied(), self.context.clone())
    }

    /// The first stage of a change to `target`: the voters stay the same, and the new members are learners.
    pub fn learning(&self, target: &Members) -> Members {
        Members {
            voters: self.voters.clone(),
            next: target.voters.clone(),
            context: target.context.clone(),
            ..Members::default()
        }
    }

    /// The second stage of a change, after the learners have caught up: old and new voters decide together.
    pub fn joint(&self) -> Members {
        Members {
            outgoing: self.voters.clone(),
            ..self.settled()
        }
    }

    /// ```text
    /// for voters, outgoing and next: their number and each of them; the length of the context, and the context
    /// ```
    pub(crate) fn save(&self, out: &mut BytesMut) {
        for list in [&self.voters, &self.outgoing, &self.next] {
            out.put_u32_le(list.len() as u32);
            list.iter().for_each(|member| out.put_u32_le(member.0));
        }
        out.put_u32_le(self.context.len() as u32);
        out.put_slice(&self.context);
    }

    pub(crate) fn load(bytes: &mut impl Buf) -> Option<Self> {
        let mut list = || -> Option<Vec<NodeId>> {
            let count = bytes.try_get_u32_le().ok()?;
            (0..count)
                .map(|_| bytes.try_get_u32_le().ok().map(NodeId))
                .collect()
        };
        let (voters, outgoing, next) = (list()?, list()?, list()?);
        let length = bytes.try_get_u32_le().ok()? as usize;
        if length > bytes.remaining() {
            return None;
        }
        let context = bytes.copy_to_bytes(length);
        Some(Members {
            voters,
            outgoing,
            next,
            context,
        })
    }
}

/// Sorts the members and removes duplicates, which would otherwise be counted twice in a majority.
fn ascending(members: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut members: Vec<NodeId> = members.into_iter().collect();
    members.sort_unstable();
    members.dedup();
    members
}

/// `{n1 n2}`; joint `{n1 n2}→{n2 n3}`; while n3 learns, `{n1 n2} soon {n2 n3}`.
impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, members: &[NodeId]| {
            let members: Vec<String> = members.iter().map(NodeId::to_string).collect();
            write!(f, "{{{}}}", members.join(" "))
        };
        if self.is_joint() {
            list(f, &self.outgoing)?;
            f.write_str("→")?;
        }
        list(f, &self.voters)?;
        if !self.next.is_empty() {
            f.write_str(" soon ")?;
            list(f, &self.next)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u32]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn joint(old: &[u32], new: &[u32]) -> Members {
        Members {
            outgoing: nodes(old),
            ..Members::new(nodes(new), Bytes::new())
        }
    }

    /// Every set of nodes that decides, for all pairs of configurations with up to four nodes.
    #[test]
    fn those_who_decide_before_a_step_meet_those_who_decide_after_it() {
        let sets = || (1..16_u32).map(|set| (0..4).filter(move |id| set >> id & 1 == 1));
        let groups: Vec<Members> = sets()
            .map(|set| Members::new(set.map(NodeId), Bytes::new()))
            .collect();
        let decides = |members: &Members, set: u32| members.decide(|id| set >> id.0 & 1 == 1);
        let meet = |one: &Members, other: &Members| {
            (0..16).all(|set| !(decides(one, set) && decides(other, !set & 15)))
        };
        let mut apart = 0;
        for old in &groups {
            for new in &groups {
                let learning = old.learning(new);
                let joint = learning.joint();
                assert!(meet(old, &learning) && meet(&learning, &joint) && meet(&joint, new));
                assert_eq!(joint.settled(), *new);
                apart += u32::from(!meet(old, new));
            }
        }
        assert!(apart > 50, "a direct step would not do");
    }

    #[test]
    fn what_is_reached_is_what_those_who_decide_have_reached() {
        let members = joint(&[1, 2, 3], &[3, 4]);
        let has = |id: NodeId| [0, 9, 5, 7, 6][id.0 as usize];
        assert_eq!(members.reached(has), 6);
        for value in 0..10 {
            assert_eq!(members.decide(|id| has(id) >= value), value <= 6);
        }
        assert_eq!(joint(&[], &[]).reached(has), 0);
        assert!(!joint(&[], &[]).decide(|_| true), "nobody decides nothing");
    }

    #[test]
    fn members_come_back_from_a_snapshot() {
        let members = Members {
            next: nodes(&[2, 7]),
            context: Bytes::from_static(b"where they are"),
            ..joint(&[1], &[2, 3])
        };
        let mut bytes = BytesMut::new();
        members.save(&mut bytes);
        let bytes = bytes.freeze();
        assert_eq!(Members::load(&mut bytes.clone()), Some(members));
        for end in 0..bytes.len() {
            assert_eq!(Members::load(&mut bytes.slice(..end)), None);
        }
    }
}
