//! Sending this member's records to one that is being restored or repaired.

use super::restore::append;
use crate::node::{GroupFile, Groups, Inner, Node};
use crate::{GroupId, NodeId};
use parking_lot::Mutex;
use quorate_driver::{DrivenMachine, Handle};
use quorate_machine::Piece;
use quorate_process::task;
use quorate_storage::RecordLog;
use quorate_transport::{Answer, Bytes, Incarnation, RestoreFuture, RestoreSource};
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{OnceLock, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The group of the log whose batches only wait for those before them; no machine has it.
pub(in crate::node) const BARRIER: GroupId = GroupId(u64::MAX - 1);

/// Lets the log end where it may: a member that was killed just after it had waited has not released its last batch there.
pub(in crate::node) fn release_barrier(log: &RecordLog) {
    log.release(BARRIER, u64::MAX);
}

/// The time for which a restore waits for the end of a membership change.
const CHANGE_WAIT: Duration = Duration::from_secs(5);

/// The time for which an answer waits for a running group to heal its damaged records. Groups look every five seconds.
const HEAL_WAIT: Duration = Duration::from_secs(20);

/// The reason why a member does not take part in a restore. In a group that changes its members through views, the
/// restored member could enter the new view without all records of the old one.
pub(super) const CHANGING: &str =
    "the membership is changing; restore the member when the change is complete";

/// The beginning of the refusal of a member that knows of a copy in the minority.
pub(super) const DIFFERING: &str = "the restored member could copy wrong data: ";

/// Describes a differing copy that the given member could receive if it were restored.
type FindDifference = Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// Returns whether a membership change is under way.
type IsChanging = Box<dyn Fn() -> bool + Send + Sync>;

/// The reasons for which this member refuses to restore another one.
#[derive(Default)]
pub(super) struct Refusals {
    /// See [`Node::refuse_restores_while`].
    changes: Mutex<Vec<IsChanging>>,
    /// See [`Node::refuse_restores_from_differing`].
    difference: OnceLock<FindDifference>,
}

/// Waits until a group has stepped all that it has received, and has handed the records to the log. The argument is a peer whose
/// earlier process has just been disconnected, which the group is told first.
pub(in crate::node) type Settle = Box<dyn Fn(Option<NodeId>) -> Settling + Send>;

type Settling = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(in crate::node) fn settling<M: DrivenMachine>(handle: &Handle<M>) -> Settle {
    let handle = handle.clone();
    Box::new(move |fenced| {
        let handle = handle.clone();
        Box::pin(async move {
            if let Some(peer) = fenced {
                let _ = handle.fence(peer).await;
            }
            // A turn ends with its records in the log, and the second look is in a later turn than the first. A group
            // that has stopped says nothing more.
            let _ = handle.look(|_| ()).await;
            let _ = handle.look(|_| ()).await;
        })
    })
}

/// The source of the state that this member sends to members being restored.
pub(in crate::node) struct Remembering(pub(in crate::node) Weak<Inner>);

impl Remembering {
    fn node(&self) -> Result<Node, String> {
        let node = self.0.upgrade().map(Node);
        node.ok_or_else(|| "the member is stopping".to_owned())
    }
}

impl RestoreSource for Remembering {
    fn readmit(&self, member: NodeId, incarnation: Incarnation) -> RestoreFuture {
        let node = self.node();
        Box::pin(async move {
            let node = node?;
            if !node.knows(member, incarnation) {
                node.wait_for_stable_members().await?;
            }
            if let Some(difference) = node
                .0
                .recovery
                .refusals
                .difference
                .get()
                .and_then(|find| find(member))
            {
                return Err(format!("{DIFFERING}{difference}"));
            }
            let readmitted = node.readmit(member, incarnation).await;
            readmitted.map_err(|error| error.to_string())?;
            node.write_down(Some(member)).await
        })
    }

    fn recall(&self, member: NodeId, incarnation: Incarnation, answer: Answer) -> RestoreFuture {
        let node = self.node();
        Box::pin(async move { node?.tell(member, incarnation, answer).await })
    }
}

impl Node {
    /// Refuses to send this member's records to one that is being restored, while `is_changing` returns true.
    pub(crate) fn refuse_restores_while(
        &self,
        is_changing: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        self.0
            .recovery
            .refusals
            .changes
            .lock()
            .push(Box::new(is_changing));
    }

    /// Refuses to restore a member for which `find` describes a differing copy. Only the first call has an effect.
    #[doc(hidden)]
    pub fn refuse_restores_from_differing(
        &self,
        find: impl Fn(NodeId) -> Option<String> + Send + Sync + 'static,
    ) {
        self.0
            .recovery
            .refusals
            .difference
            .get_or_init(|| Box::new(find));
    }

    fn check_stable_members(&self) -> Result<(), String> {
        match self
            .0
            .recovery
            .refusals
            .changes
            .lock()
            .iter()
            .any(|is_changing| is_changing())
        {
            true => Err(CHANGING.to_owned()),
            false => Ok(()),
        }
    }

    async fn wait_for_stable_members(&self) -> Result<(), String> {
        let deadline = Instant::now() + CHANGE_WAIT;
        while self.check_stable_members().is_err() && Instant::now() < deadline {
            sleep(CHANGE_WAIT / 100).await;
        }
        self.check_stable_members()
    }

    /// Whether this is the data directory that the cluster has admitted for `member`.
    fn knows(&self, member: NodeId, incarnation: Incarnation) -> bool {
        let identity = self.0.transport.identity();
        let roster = identity.stage.roster();
        roster.and_then(|roster| roster.incarnation(member)) == Some(incarnation)
    }

    fn is_connected(&self) -> bool {
        self.0.listener.lock().is_none()
    }

    /// The groups whose records a member gets that has asked for all.
    fn groups_to_tell(&self) -> BTreeSet<GroupId> {
        let log = &self.0.log;
        let mut groups = BTreeSet::from_iter(log.groups().into_iter().chain(log.damaged_groups()));
        // A set may not have started its groups yet, and neither has a member that is being repaired.
        let is_connected = self.is_connected();
        groups.retain(|group| *group != BARRIER && (!is_connected || self.is_reserved(*group)));
        groups.extend(self.0.groups.lock().stops.keys());
        groups
    }

    /// Reads the records of the running `groups`, and gives those with damage the time to heal from memory. Blocks.
    fn wait_until_readable(&self, groups: &BTreeSet<GroupId>) -> Result<(), String> {
        let log = &self.0.log;
        for group in groups {
            let read = log.pieces(*group, &mut |_| Ok(()));
            read.map_err(|error| error.to_string())?;
        }
        let began = std::time::Instant::now();
        let is_damaged = || {
            log.unreadable()
                .iter()
                .any(|(group, _)| groups.contains(group))
        };
        while self.is_connected() && is_damaged() && began.elapsed() < HEAL_WAIT {
            // This also reports the damage.
            self.damage_stats();
            std::thread::sleep(HEAL_WAIT / 100);
        }
        Ok(())
    }

    /// Waits until everything is stepped that has come until now, and is durable. See [`Settle`] for `fenced`.
    async fn write_down(&self, fenced: Option<NodeId>) -> Result<(), String> {
        // Groups that are not connected have received nothing, and their runtime may be blocked by a repair.
        let settling = match self.is_connected() {
            true => self.0.groups.lock().settle_all(fenced),
            false => Vec::new(),
        };
        for settled in settling {
            settled.await;
        }
        self.flush_log().await
    }

    /// Waits until everything is durable that has been appended to the log.
    pub(in crate::node) async fn flush_log(&self) -> Result<(), String> {
        let node = self.clone();
        let written = task::spawn_blocking(move || {
            let log = &node.0.log;
            let written = append(log, BARRIER, vec![Bytes::new()]);
            log.release(BARRIER, written.map_err(|error| error.to_string())?);
            Ok(())
        });
        written.await.map_err(|error| error.to_string())?
    }

    async fn tell(
        &self,
        member: NodeId,
        incarnation: Incarnation,
        mut answer: Answer,
    ) -> Result<(), String> {
        if !self.knows(member, incarnation) {
            return Err(
                "another data directory of this member has been readmitted since".to_owned(),
            );
        }
        // A change may need the damaged member, so a repair must not wait for its end. The machines' repairs allow for changes.
        let is_restore = !answer.is_for_repair();
        if is_restore {
            self.wait_for_stable_members().await?;
        }
        self.write_down(None).await?;
        let node = self.clone();
        let told = task::spawn_blocking(move || {
            let log = &node.0.log;
            let saved = GroupFile::Restore.groups(&node.0.options.data);
            if !saved.map_err(|error| error.to_string())?.is_empty() {
                return Err(
                    "it was restored itself, and has not started all its groups yet".to_owned(),
                );
            }
            let mut groups = BTreeSet::from_iter(answer.wanted_groups());
            if groups.is_empty() {
                groups = node.groups_to_tell();
            }
            let mut running = BTreeSet::from_iter(node.0.groups.lock().stops.keys().copied());
            running.retain(|group| groups.contains(group));
            node.wait_until_readable(&running)?;
            for group in groups {
                // A running group may act on records that it could not send, so it must send all of them.
                let accepts_gaps = !running.contains(&group);
                let read = log.pieces(group, &mut |piece| match piece {
                    Piece::Gap if !accepts_gaps => {
                        Err(format!("its records of {group} are damaged").into())
                    }
                    piece => Ok(answer.tell_piece(group, piece)?),
                });
                read.map_err(|error| error.to_string())?;
            }
            if is_restore {
                node.check_stable_members()?;
            }
            // The requesting member detects from the latest roster that a whole change has passed meanwhile.
            let identity = node.0.transport.identity();
            answer.finish(identity).map_err(|error| error.to_string())
        });
        told.await.map_err(|error| error.to_string())?
    }
}

impl Groups {
    /// For each group a future that is ready once its machine has stepped all that it has received until now, and
    /// has handed the records of it to the log.
    fn settle_all(&self, fenced: Option<NodeId>) -> Vec<Settling> {
        self.settles.values().map(|settle| settle(fenced)).collect()
    }
}
