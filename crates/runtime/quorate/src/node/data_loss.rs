//! Stopping a node that has evidence of lost data.
//!
//! The checks run before a message is stepped, and do not change the machine. Each has limits:
//!
//! | evidence | who stops | limits |
//! |---|---|---|
//! | A follower refuses entries that it has acknowledged in the current term, and finds that its log lacks the position that the leader then sends. | The follower. It writes the file `incomplete`. | A later leader has no proof, and sends the follower the missing entries. |
//! | A leader's message contradicts an entry that the receiver knows to be committed. | The receiver, before it changes its log. | The commit index is recorded in `committed-GROUP` every 200 ms and at a clean stop. Two leaders of one term that wrote different entries at the same indexes are not detected, nor is a snapshot that begins after the receiver's committed entries. |
//! | For about a second, the leader's log ends before the last entry that a member has applied. | That member, with any protocol. | Once the leader's log has grown beyond that entry, only the checksums show the difference. With Raft and ZAB, a restarted member has applied only its snapshot. |
//! | A peer holds more feed messages of a member than the member itself. | That member. It writes the file `incomplete`. | The member may publish under the lost numbers before a peer's message arrives. |
//!
//! Registers and transactions have no check of their own, and stop with the node.

use crate::{GroupId, Index, Node, NodeId};
use parking_lot::Mutex;
use quorate_process::task::{self, Boxed};
use quorate_storage::OpenError;
use quorate_transport::Transport;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// This file marks a data directory that lacks acknowledged entries. Without it the member could restart, find another
/// leader that has no proof, and vote with its incomplete log.
const INCOMPLETE: &str = "incomplete";

/// Evidence that a disk has lost acknowledged entries, for example because a copy of a running member was put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DataLoss {
    /// This member lacks entries that it has acknowledged.
    #[error(
        "this member has acknowledged entry {} of group {} to member {}, but its log no longer has that entry: the data \
         directory is an older copy, or the disk has lost writes. Move the directory away and recover its data from the \
         other members: quorate member restore",
        index.0, group.0, leader.0
    )]
    FallenBack {
        /// The group whose log is incomplete.
        group: GroupId,
        /// The leader that has the acknowledgement.
        leader: NodeId,
        /// The last acknowledged entry.
        index: Index,
    },
    /// This member lacks messages that it has sent, although they were durable before they were sent.
    #[error(
        "member {} has messages of group {} that this member has sent and no longer has: the data directory is an older \
         copy, or the disk has lost writes. Move the directory away and recover its data from the other members: quorate \
         member restore",
        peer.0, group.0
    )]
    Forgotten {
        /// The group whose records are incomplete.
        group: GroupId,
        /// The member that has the messages.
        peer: NodeId,
    },
    /// The leader lacks entries that this member knows to be committed.
    #[error(
        "the cluster has lost acknowledged writes: the log of its leader, member {}, contradicts committed entries of \
         group {} at index {}. Another member probably runs on an older copy of its data directory. This member has \
         stopped so that its entries are not overwritten. Keep its data directory, which may have the only copy of them",
        leader.0, group.0, index.0
    )]
    Diverged {
        /// The group whose logs differ.
        group: GroupId,
        /// The leader with the other log.
        leader: NodeId,
        /// An index at which the logs differ.
        index: Index,
    },
    /// This member has applied entries beyond the end of its leader's log.
    #[error(
        "the cluster has lost acknowledged writes: this member has applied entry {} of group {}, but the log of its \
         leader, member {}, ends at {}. Another member probably runs on an older copy of its data directory. This \
         member has stopped, because its answers would differ from the others'. Keep its data directory, which may have \
         the only copy of those entries",
        applied.0, group.0, leader.0, last.0
    )]
    Ahead {
        /// The group whose logs differ.
        group: GroupId,
        /// The leader with the shorter log.
        leader: NodeId,
        /// The last entry that this member has applied.
        applied: Index,
        /// The end of the leader's log.
        last: Index,
    },
}

/// Refuses a data directory that is marked as incomplete.
pub(super) fn check(dir: &Path) -> Result<(), OpenError> {
    if !dir.join(INCOMPLETE).exists() {
        return Ok(());
    }
    Err(OpenError::LacksEntries { dir: dir.into() })
}

impl Node {
    /// Waits until this node has evidence of lost data. It has then closed its connections to all peers, and the
    /// program should [shut it down](Node::shutdown) and report the error.
    pub async fn data_loss(&self) -> DataLoss {
        let mut found = self.0.data_loss.subscribe();
        loop {
            if let Some(loss) = *found.borrow_and_update() {
                return loss;
            }
            // The node owns the sender, so this cannot fail.
            let _ = found.changed().await;
        }
    }

    /// Returns a function with which a group reports evidence of lost data, see [`Node::data_loss`]. The function does not
    /// block, and must be called within a tokio runtime. Only its first call has an effect.
    pub fn data_loss_reporter(&self) -> impl Fn(DataLoss) + Send + Sync + use<> {
        let alarm = Mutex::new(Some(self.data_loss_alarm()));
        move |loss| {
            if let Some(alarm) = alarm.lock().take() {
                task::spawn_for_request(alarm.raise(loss));
            }
        }
    }

    pub(crate) fn data_loss_alarm(&self) -> Alarm {
        Alarm {
            transport: self.0.transport.clone(),
            dir: self.0.options.data.clone(),
            found: self.0.data_loss.clone(),
        }
    }
}

/// Reports a loss to a node. Unlike a [`Node`], this does not keep the data directory locked.
pub(crate) struct Alarm {
    transport: Transport,
    dir: PathBuf,
    found: watch::Sender<Option<DataLoss>>,
}

impl Alarm {
    /// Disconnects all groups, because they share the disk that `loss` is about.
    pub(crate) fn raise(self, loss: DataLoss) -> Boxed<'static, ()> {
        Box::pin(async move {
            tracing::error!("{loss}");
            self.transport.shutdown();
            if !matches!(loss, DataLoss::Diverged { .. } | DataLoss::Ahead { .. }) {
                let path = self.dir.join(INCOMPLETE);
                let mark =
                    move || quorate_process::disk::replace(&path, format!("{loss}\n").as_bytes());
                if let Some(Err(error)) = task::spawn_blocking(mark).finish().await {
                    tracing::error!(%error, "cannot mark the data directory as incomplete: do not start the member with it");
                }
            }
            self.found.send_replace(Some(loss));
        })
    }
}
