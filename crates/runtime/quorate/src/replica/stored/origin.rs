//! The first members of a group compare the data that they begin with, before any of them takes part.
//!
//! The log cannot do that: members with different data would apply the same commands and differ for ever, and an image of
//! one would overwrite the data of another. Until they agree, a member writes nothing to its store or to its log.

use super::messages::{Channel, Question, Received, Reply};
use super::progress::Progress;
use crate::node::GroupFile;
use crate::{GroupId, Node, NodeId, majority};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The interval at which a member repeats its question.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The rounds for which a majority waits for the other members, so that a mistake stops all members and not just one.
const GRACE_ROUNDS: u32 = 40;

/// Why a member is not ready before enough others have answered.
pub(super) const WAITING: &str = "it waits for the other first members of its group";

/// The data that a store begins with. The number identifies a backup, and is 0 for a store without notes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The member waits for the others to agree.
    Proposed(u64),
    /// The store belongs to the group.
    Agreed(u64),
    /// The member will fetch an image.
    Missing,
}

/// A file that marks a first member which has begun without data, and has not received any since. Such a member has
/// voted, but has accepted no entry, so it may still begin with a backup.
pub(super) struct Awaited(PathBuf);

impl Awaited {
    pub(super) fn of(node: &Node, group: GroupId) -> Self {
        Awaited(
            GroupFile::Images
                .path(&node.options().data, group)
                .join("awaited"),
        )
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.exists()
    }

    /// Needs no sync: without the file, a backup is only refused.
    pub(super) fn set(&self) -> io::Result<()> {
        fs::create_dir_all(self.dir())?;
        fs::write(&self.0, [])
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        if self.is_set() {
            fs::remove_file(&self.0)?;
            quorate_process::disk::sync_dir(self.dir())?;
        }
        Ok(())
    }

    fn dir(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Agreed,
    /// A majority agrees, and the others have not answered.
    Majority,
    Differs(NodeId),
    TooFew,
}

/// Judges the origin `own` of one of the first `voters` by the `answers` of other members.
fn judge(own: u64, voters: &[NodeId], answers: &BTreeMap<NodeId, Origin>) -> Verdict {
    if answers.values().any(|it| *it == Origin::Agreed(own)) {
        return Verdict::Agreed;
    }
    let fits = |origin: &Origin| [Origin::Proposed(own), Origin::Missing].contains(origin);
    if let Some((member, _)) = answers.iter().find(|(_, origin)| !fits(origin)) {
        return Verdict::Differs(*member);
    }
    let answered = || voters.iter().filter_map(|voter| answers.get(voter));
    // A member without data fits any origin, so it does not count for a majority.
    let equal = answered().filter(|it| **it == Origin::Proposed(own));
    if 1 + answered().count() == voters.len() {
        Verdict::Agreed
    } else if 1 + equal.count() >= majority(voters.len()) {
        Verdict::Majority
    } else {
        Verdict::TooFew
    }
}

/// Returns once the other members agree with the origin `own`.
pub(super) async fn agree(
    own: u64,
    voters: &[NodeId],
    progress: &Progress,
    channel: &Channel,
    replies: &mut Received<Reply>,
) {
    let (mut answers, mut grace, mut warned) = (BTreeMap::new(), GRACE_ROUNDS, None);
    loop {
        for (peer, _) in channel.transport.stats().iter().filter(|it| it.1.connected) {
            channel.ask(*peer, 0, Question::Origin(()));
        }
        let next = Instant::now() + ASK_EVERY;
        while let Ok(Some((from, _, reply))) = timeout_at(next, replies.recv()).await {
            answers.extend(reply.origin().map(|origin| (from, origin)));
            if judge(own, voters, &answers) == Verdict::Agreed {
                return;
            }
        }
        let why = match judge(own, voters, &answers) {
            Verdict::Majority if grace > 0 => {
                grace -= 1;
                continue;
            }
            Verdict::Agreed | Verdict::Majority => return,
            Verdict::TooFew => WAITING.to_owned(),
            Verdict::Differs(member) => {
                let why = format!(
                    "it begins with other data than member {}. Start each first member with `from_backup`, and with \
                     either the same backup or an empty store",
                    member.0
                );
                if warned.replace(member).is_none() {
                    tracing::error!(node = %channel.transport.me(), "the store is not used: {why}");
                }
                why
            }
        };
        progress.change(|state| state.transfer = why);
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::{Agreed, Missing, Proposed};
    use super::*;

    #[test]
    fn two_origins_are_never_both_agreed() {
        for (others, expected) in [
            (&[][..], Verdict::TooFew),
            (&[Missing], Verdict::TooFew),
            (&[Missing, Missing], Verdict::Agreed),
            (&[Proposed(7)], Verdict::Majority),
            (&[Proposed(7), Proposed(7)], Verdict::Agreed),
            (&[Proposed(7), Proposed(0)], Verdict::Differs(NodeId(3))),
            (&[Agreed(8), Proposed(7)], Verdict::Differs(NodeId(2))),
            (&[Agreed(7), Proposed(8)], Verdict::Agreed),
        ] {
            let answers = (2..).map(NodeId).zip(others.iter().copied()).collect();
            let verdict = judge(7, &[1, 2, 3].map(NodeId), &answers);
            assert_eq!(verdict, expected, "{others:?}");
        }
    }
}
