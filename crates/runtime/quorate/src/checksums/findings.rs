//! Which members differ from the others, according to the checksums seen so far.

use super::Sums;
use crate::NodeId;
use crate::protocol::majority;
use std::collections::{BTreeMap, BTreeSet};

/// The results of comparing the members' copies of some data, as one member knows them. A member stays in a list
/// until its copy agrees with a majority again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Comparison {
    /// The members whose copies differ from the one that a majority has.
    pub minority: Vec<NodeId>,
    /// The members whose copies differ from each other, while no majority is known to agree.
    pub disputed: Vec<NodeId>,
    /// How often this member's copy was compared with another one since the member started.
    pub rounds: u64,
}

impl Comparison {
    /// Describes the difference; `None` if there is none.
    pub fn describe(&self) -> Option<String> {
        let list =
            |ids: &[NodeId]| Vec::from_iter(ids.iter().map(|id| id.0.to_string())).join(", ");
        Some(match (&self.minority[..], &self.disputed[..]) {
            ([], []) => return None,
            ([one], _) => format!("the copy of member {} differs from the majority", one.0),
            ([], [one]) => format!("the copy of member {} differs from another one", one.0),
            ([], ids) => format!(
                "the copies of members {} differ, and no majority agrees",
                list(ids)
            ),
            (ids, _) => format!(
                "the copies of members {} differ from the majority",
                list(ids)
            ),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Minority,
    Disputed,
}

/// The findings for each part and member. A round may omit any of them, so each is kept until it is compared again.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<(usize, NodeId), Finding>);

impl Findings {
    /// Judges the checksums that some of the `members` have at one position. Only those with a vote make a majority.
    pub(super) fn judge(
        &mut self,
        sums: &BTreeMap<NodeId, Sums>,
        members: usize,
        has_vote: impl Fn(NodeId) -> bool,
    ) {
        for part in 0..sums.values().map(Vec::len).max().unwrap_or(0) {
            let known = sums.iter();
            let known = known.filter_map(|(id, sums)| Some((*id, (*sums.get(part)?)?)));
            self.judge_part(part, known.collect(), members, &has_vote);
        }
    }

    /// Adopts another member's finding that `member` is in the minority, for the parts in which the two still differ.
    pub(super) fn confirm(&mut self, member: NodeId, own: &Sums, witness: &Sums) {
        for (part, (own, theirs)) in own.iter().zip(witness).enumerate() {
            if own.is_some() && theirs.is_some() && own != theirs {
                self.0.insert((part, member), Finding::Minority);
            }
        }
    }

    pub(super) fn forget(&mut self, member: NodeId) {
        self.0.retain(|(_, id), _| *id != member);
    }

    fn judge_part(
        &mut self,
        part: usize,
        mut sums: Vec<(NodeId, u32)>,
        members: usize,
        has_vote: impl Fn(NodeId) -> bool,
    ) {
        let agreed = sums.iter().find(|(_, sum)| {
            let equal = || sums.iter().filter(|(_, other)| other == sum);
            equal().count() == members
                || equal().filter(|(id, _)| has_vote(*id)).count() >= majority(members)
        });
        if let Some(&(_, agreed)) = agreed {
            for (id, sum) in sums {
                match sum == agreed {
                    true => self.0.remove(&(part, id)),
                    false => self.0.insert((part, id), Finding::Minority),
                };
            }
            return;
        }
        // A member that is known to be wrong casts no doubt on the others.
        sums.retain(|(id, _)| self.0.get(&(part, *id)) != Some(&Finding::Minority));
        if sums.windows(2).any(|pair| pair[0].1 != pair[1].1) {
            let disputed = sums.iter().map(|(id, _)| ((part, *id), Finding::Disputed));
            self.0.extend(disputed);
        }
    }

    pub(super) fn summary(&self, members: &[NodeId], rounds: u64) -> Comparison {
        let with = |wanted: Finding| -> BTreeSet<NodeId> {
            let found = self.0.iter().filter(|(_, finding)| **finding == wanted);
            let ids = found.map(|((_, id), _)| *id);
            ids.filter(|id| members.contains(id)).collect()
        };
        let (minority, disputed) = (with(Finding::Minority), with(Finding::Disputed));
        Comparison {
            disputed: disputed.difference(&minority).copied().collect(),
            minority: minority.into_iter().collect(),
            rounds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_lasts_until_the_same_part_agrees_with_a_majority() {
        let members = [1, 2, 3].map(NodeId);
        let mut findings = Findings::default();
        // Each round has two parts for each member. A zero is a part without a checksum.
        for (round, minority, disputed) in [
            ([[7, 8], [7, 8], [7, 8]], &[][..], &[][..]),
            ([[7, 8], [0, 0], [7, 9]], &[], &[1, 3]),
            ([[7, 8], [7, 8], [7, 9]], &[3], &[]),
            ([[7, 8], [0, 0], [7, 9]], &[3], &[]),
            ([[7, 8], [7, 8], [7, 0]], &[3], &[]),
            ([[7, 8], [0, 0], [7, 8]], &[], &[]),
            ([[1, 8], [2, 8], [3, 8]], &[], &[1, 2, 3]),
        ] {
            let sums = round.map(|sums| sums.map(|sum| (sum > 0).then_some(sum)).to_vec());
            findings.judge(&members.into_iter().zip(sums).collect(), 3, |_| true);
            let summary = findings.summary(&members, 0);
            let ids = |ids: &[NodeId]| Vec::from_iter(ids.iter().map(|id| id.0));
            assert_eq!(ids(&summary.minority), minority, "{round:?}");
            assert_eq!(ids(&summary.disputed), disputed, "{round:?}");
        }
        assert_eq!(findings.summary(&[], 0).describe(), None);
    }
}
