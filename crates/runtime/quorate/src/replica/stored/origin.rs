//! Carries out the [comparison](quorate_stored::origin) of the data that the first members begin with.

use super::messages::{Channel, Question, Received, Reply};
use super::progress::Progress;
use crate::node::GroupFile;
use crate::{GroupId, Node, NodeId};
use quorate_process::disk;
use quorate_stored::origin::{Announced, Origin, Verdict};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The interval at which a member repeats its question.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// The rounds for which a majority waits for the other members, so that a mistake stops all members and not just one.
const GRACE_ROUNDS: u32 = 40;

/// Why a member is not ready before enough others have answered.
pub(super) const WAITING: &str = "it waits for the other first members of its group";

/// The file of a first member whose store does not belong to the group yet. Such a member has accepted no entry, so it may
/// still begin with a backup. The file has the member's [announcements](Announced).
pub(super) struct Awaited(PathBuf);

impl Awaited {
    pub(super) fn of(node: &Node, group: GroupId) -> Self {
        let dir = GroupFile::Images.path(&node.options().data, group);
        Awaited(dir.join("awaited"))
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.exists()
    }

    /// Durably records that this member starts with `data`, and returns the origin that it may announce.
    pub(super) fn announce(&self, data: Option<u64>) -> io::Result<Origin> {
        let earlier = self.is_set().then(|| fs::read(&self.0)).transpose()?;
        let earlier = earlier.map(|bytes| match <[u8; 8]>::try_from(&bytes[..]) {
            Ok(number) => Announced::Only(Some(u64::from_le_bytes(number))),
            Err(_) if bytes.is_empty() => Announced::Only(None),
            Err(_) => Announced::Several,
        });
        let (origin, announced) = Origin::announce(earlier, data);
        let bytes = match announced {
            Announced::Only(data) => Vec::from_iter(data.into_iter().flat_map(u64::to_le_bytes)),
            Announced::Several => b"several".to_vec(),
        };
        self.0.parent().map_or(Ok(()), disk::create_private_dir)?;
        disk::replace(&self.0, &bytes)?;
        Ok(origin)
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        match self.is_set() {
            true => disk::remove(&self.0),
            false => Ok(()),
        }
    }
}

/// Returns once the other members agree with the origin `own`.
pub(super) async fn agree(
    own: Origin,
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
            if own.judge(voters, &answers) == Verdict::Agreed {
                return;
            }
        }
        let why = match own.judge(voters, &answers) {
            Verdict::Majority if grace > 0 => {
                grace -= 1;
                continue;
            }
            Verdict::Agreed | Verdict::Majority => return,
            Verdict::TooFew => WAITING.to_owned(),
            Verdict::Differs(member) => {
                let why = format!(
                    "it begins with other data than member {}. Give all first members the same backup",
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
