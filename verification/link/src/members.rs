//! Nodes and quorums as values of the rules. A node is its id, and a quorum is a bit for each position in the list.

use quorate_machine::NodeId;
use std::sync::Arc;

/// The largest group that a mapping can follow.
pub const MEMBERS_MAX: usize = 64;

/// The nodes of a run. Their majorities are the quorums of all protocols but Raft.
#[derive(Clone, Hash)]
pub(crate) struct Members(Arc<[u64]>);

/// The number of quorums on which the axioms are evaluated, at most. Large groups have too many to list.
const QUORUMS_MAX: usize = 64;

pub(crate) fn value(node: NodeId) -> u64 {
    node.0.into()
}

impl Members {
    pub(crate) fn new(members: &[NodeId]) -> Self {
        assert!(
            members.len() <= MEMBERS_MAX,
            "a quorum has one bit for each member"
        );
        Members(members.iter().copied().map(value).collect())
    }

    pub(crate) fn all(&self) -> &[u64] {
        &self.0
    }

    /// This does not call the machines' own function, whose mistakes the rules must notice.
    fn is_majority(&self, set: u64) -> bool {
        2 * set.count_ones() as usize > self.0.len()
    }

    /// The set of the members for which `is_included` is true.
    pub(crate) fn set(&self, is_included: impl Fn(u64) -> bool) -> u64 {
        let included = self.0.iter().enumerate().filter(|one| is_included(*one.1));
        included.map(|(place, _)| 1 << place).sum()
    }

    pub(crate) fn has_majority(&self, agrees: impl Fn(u64) -> bool) -> bool {
        self.is_majority(self.set(agrees))
    }

    /// The members that agree. If they are too few, others are added: the result is always a quorum, and the guard
    /// that reads it fails.
    pub(crate) fn quorum(&self, agrees: impl Fn(u64) -> bool) -> u64 {
        let mut set = self.set(agrees);
        while !self.is_majority(set) {
            set |= set + 1;
        }
        set
    }

    pub(crate) fn is_member(&self, node: u64, quorum: u64) -> bool {
        quorum & self.set(|member| member == node) != 0
    }

    /// The values of the sorts `Node` and `Quorum`.
    pub(crate) fn values(&self, sort: &str) -> Vec<u64> {
        let sets = (0..=self.set(|_| true)).rev();
        let quorums = sets.filter(|set| self.is_majority(*set));
        match sort {
            "Node" => self.0.to_vec(),
            "Quorum" => quorums.take(QUORUMS_MAX).collect(),
            _ => unreachable!("no formula ranges over all values of {sort}"),
        }
    }

    pub(crate) fn display(&self, sort: &str, value: u64) -> String {
        let members = self.0.iter().filter(|node| self.is_member(**node, value));
        let members = members.map(|node| format!("n{node}"));
        match sort {
            "Node" => format!("n{value}"),
            "Quorum" => format!("{{{}}}", Vec::from_iter(members).join(" ")),
            _ => value.to_string(),
        }
    }
}
