//! The first members of a group compare the data that they begin with, before any of them takes part.
//!
//! The log cannot do that: members with different data would apply the same commands and differ for ever, and an image of
//! one would overwrite the data of another. Until they agree, a member writes nothing to its store or to its log.
//!
//! A member begins if all others agree or have no data, if a majority agrees and the others stay silent for a while, or if the
//! group already runs with its backup. Only then does it write its first notes. So a store without notes is later known to lack
//! the initial data, and its member accepts no entries until it has imported an image, even if the log is still complete.

use quorate_machine::{NodeId, majority};
use std::collections::BTreeMap;

/// The data that a store begins with. The number identifies a backup, and is 0 for a store without notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Origin {
    /// The member waits for the others to agree.
    Proposed(u64),
    /// Like `Proposed`, for a member that has announced something else before a restart. Another member may have counted
    /// that announcement, so this one counts for no majority.
    Changed(u64),
    /// The store belongs to the group.
    Agreed(u64),
    /// The member will fetch an image.
    Missing,
}

/// The announcements of a first member so far. Store the value durably before the member announces anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Announced {
    /// Always this data, or always none.
    Only(Option<u64>),
    /// Different data at different starts.
    Several,
}

impl Origin {
    /// The origin of a first member that starts with `data`, and the value to store in place of `earlier`.
    pub fn announce(earlier: Option<Announced>, data: Option<u64>) -> (Origin, Announced) {
        match earlier.is_none_or(|earlier| earlier == Announced::Only(data)) {
            true => (
                data.map_or(Origin::Missing, Origin::Proposed),
                Announced::Only(data),
            ),
            false => (
                data.map_or(Origin::Missing, Origin::Changed),
                Announced::Several,
            ),
        }
    }

    /// The data of a member that waits for the others to agree.
    pub fn proposal(self) -> Option<u64> {
        match self {
            Origin::Proposed(data) | Origin::Changed(data) => Some(data),
            Origin::Agreed(_) | Origin::Missing => None,
        }
    }

    /// Judges this proposal of one of the first `voters` by the `answers` that other members have given since its start.
    pub fn judge(self, voters: &[NodeId], answers: &BTreeMap<NodeId, Origin>) -> Verdict {
        let Some(own) = self.proposal() else {
            return Verdict::TooFew;
        };
        if answers.values().any(|it| *it == Origin::Agreed(own)) {
            return Verdict::Agreed;
        }
        let fits = |origin: &Origin| *origin == Origin::Missing || origin.proposal() == Some(own);
        if let Some((member, _)) = answers.iter().find(|(_, origin)| !fits(origin)) {
            return Verdict::Differs(*member);
        }
        let answered = || voters.iter().filter_map(|voter| answers.get(voter));
        // A member without data fits any origin, so it does not count for a majority.
        let steady = (answered().chain([&self])).filter(|it| **it == Origin::Proposed(own));
        if 1 + answered().count() == voters.len() {
            Verdict::Agreed
        } else if steady.count() >= majority(voters.len()) {
            Verdict::Majority
        } else {
            Verdict::TooFew
        }
    }
}

/// The result of [`Origin::judge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The member may begin.
    Agreed,
    /// The member may begin, although some others have not answered.
    Majority,
    /// This member has other data.
    Differs(NodeId),
    /// More answers are needed.
    TooFew,
}
