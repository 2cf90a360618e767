//! The groups of a set on this member. Each is started and removed by a task of its own, so none waits for another.

use super::catalog::Voters;
use super::{GroupStartError, NewGroup};
use crate::node::{RAFT, RemoveError};
use crate::replica::members::Known;
use crate::replica::members::origin::Plan;
use crate::replica::members::roster::RosterUpdates;
use crate::{GroupId, Node, NodeId};
use quorate_process::task;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::sleep;

/// The pause before a failed start or removal is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The starts that run at the same time, and likewise the removals. Each may block a thread.
pub(super) const AT_ONCE: usize = 8;

pub(super) type Start<R> = Arc<dyn Fn(&NewGroup) -> Result<R, GroupStartError> + Send + Sync>;

pub(super) struct Local<R> {
    /// The version of the catalog that `groups` reflects; `None` until the member has caught up.
    pub(super) version: Option<u64>,
    pub(super) groups: BTreeMap<String, Listed<R>>,
    /// The groups for which the start function is running.
    starting: BTreeSet<GroupId>,
    /// The groups whose first attempt at a removal has not ended. The name is unknown if the member was down at the removal.
    pub(super) removing: BTreeMap<GroupId, Option<String>>,
}

/// A group in the catalog.
pub(super) struct Listed<R> {
    pub(super) id: GroupId,
    /// The latest result of the start function.
    pub(super) started: Option<Result<R, GroupStartError>>,
    /// The group's members, once its replica has started.
    pub(super) members: Option<watch::Receiver<Known>>,
    /// The calls of the start function that have ended.
    pub(super) starts: u64,
    /// Asks for another start, unless there have been more than this number.
    pub(super) restart: mpsc::Sender<u64>,
}

impl<R> Listed<R> {
    /// Whether the replica could not be started, or has stopped since.
    pub(super) fn has_failed(&self) -> bool {
        let is_stopped = |members: &watch::Receiver<Known>| members.has_changed().is_err();
        self.started.is_some() && self.members.as_ref().is_none_or(is_stopped)
    }
}

impl<R> Local<R> {
    pub(super) fn new() -> Self {
        Local {
            version: None,
            groups: BTreeMap::new(),
            starting: BTreeSet::new(),
            removing: BTreeMap::new(),
        }
    }

    /// Whether this member has tried to start or to remove the group `name`, as the catalog requires.
    pub(super) fn has_settled(&self, name: &str) -> bool {
        match self.groups.get(name) {
            Some(listed) => listed.started.is_some(),
            None => !self.may_be_removing(name),
        }
    }

    fn may_be_removing(&self, name: &str) -> bool {
        let mut names = self.removing.values();
        names.any(|it| it.as_ref().is_none_or(|it| it == name))
    }

    fn listed(&mut self, name: &str, id: GroupId) -> Option<&mut Listed<R>> {
        self.groups.get_mut(name).filter(|listed| listed.id == id)
    }
}

/// The values that the tasks of all groups share. Their methods return `None` if the node has stopped.
pub(super) struct Tasks<R> {
    pub(super) node: Node,
    pub(super) numbers: Range<u64>,
    pub(super) start: Start<R>,
    /// The members of the deciding replica, and its link to the roster.
    pub(super) target: watch::Receiver<Known>,
    pub(super) roster: Arc<RosterUpdates>,
    pub(super) starts: Semaphore,
    pub(super) removals: Semaphore,
    pub(super) local: watch::Sender<Local<R>>,
    /// A shutdown waits until this is dropped, because the other fields keep the data directory locked.
    pub(super) running: watch::Sender<()>,
}

impl<R: Send + Sync + 'static> Tasks<R> {
    async fn until(&self, condition: impl FnMut(&Local<R>) -> bool) -> Option<()> {
        let mut local = self.local.subscribe();
        local.wait_for(condition).await.ok().map(drop)
    }

    /// Tries to start a group until it runs, and again on each request in `restarts`, until it is no longer listed.
    pub(super) async fn start(
        self: Arc<Self>,
        name: String,
        id: GroupId,
        voters: Voters,
        mut restarts: mpsc::Receiver<u64>,
    ) -> Option<()> {
        // The application may keep files under the name, which an earlier group with this name still has open.
        self.until(|local| !local.may_be_removing(&name)).await?;
        for starts in 1.. {
            let permit = self.starts.acquire().await.ok()?;
            let begin = |local: &mut Local<R>| {
                local.listed(&name, id).is_some() && local.starting.insert(id)
            };
            if !self.local.send_if_modified(begin) {
                return Some(());
            }
            let lifecycle = self.node.lock_lifecycle().await?;
            let (started, members) = self.call_start(&name, id, &voters).await;
            drop((lifecycle, permit));
            if let Err(error) = &started {
                tracing::error!(group = %id, name, %error, "cannot start the group, and will try again");
            }
            // The replica runs even if the function has failed afterwards, so it cannot be started again.
            let runs = members.is_some();
            self.local.send_modify(|local| {
                local.starting.remove(&id);
                if let Some(listed) = local.listed(&name, id) {
                    (listed.started, listed.members) = (Some(started), members);
                    listed.starts = starts;
                }
            });
            if !runs {
                sleep(RETRY_AFTER).await;
                continue;
            }
            // The sender is dropped when the group leaves the list.
            while restarts.recv().await? < starts {}
            self.node.stop_group(id).await.ok()?;
        }
        None
    }

    /// Returns the result of the start function, and the members of the replica that it has started.
    async fn call_start(
        &self,
        name: &str,
        id: GroupId,
        voters: &Voters,
    ) -> (Result<R, GroupStartError>, Option<watch::Receiver<Known>>) {
        let node = &self.node;
        if !self.numbers.contains(&id.0) {
            let why =
                "the group's number is outside this member's range: all members need the same one";
            return (Err(GroupStartError::new(why)), None);
        }
        let plan = Plan {
            voters: own_first_voters(node, voters),
            changes: voters.changes,
            target: self.target.clone(),
            started: None,
        };
        node.replicas().plans.lock().insert(id, plan);
        let (start, group) = (self.start.clone(), NewGroup::new(node, id, name));
        let started = task::spawn_blocking(move || start(&group)).await;
        let started = started.unwrap_or_else(|panic| Err(GroupStartError::new(panic)));
        let plan = node.replicas().plans.lock().remove(&id);
        let Some((members, protocol)) = plan.and_then(|plan| plan.started) else {
            let why = "the start function has started no replica with the group's number";
            return (started.and(Err(GroupStartError::new(why))), None);
        };
        if protocol != RAFT {
            self.roster.follower_protocols.lock().push(protocol);
            let roster = self.roster.clone();
            node.on_removal(id, move || roster.remove_protocol(protocol));
        }
        (started, Some(members))
    }

    /// Tries to remove a group that is no longer listed, until that succeeds.
    pub(super) async fn remove(self: Arc<Self>, group: GroupId) -> Option<()> {
        self.until(|local| !local.starting.contains(&group)).await?;
        loop {
            let permit = self.removals.acquire().await.ok()?;
            let removed = self.node.remove_group(group).await;
            drop(permit);
            if matches!(removed, Err(RemoveError::Stopped)) {
                return None;
            }
            self.local
                .send_if_modified(|local| local.removing.remove(&group).is_some());
            let Err(error) = removed else {
                return Some(());
            };
            tracing::error!(%group, %error, "cannot remove the group, and will try again");
            sleep(RETRY_AFTER).await;
        }
    }
}

/// The numbers of `voters` if this node is one of them. A later member with the same number has none of their promises.
fn own_first_voters(node: &Node, voters: &Voters) -> Option<Vec<NodeId>> {
    let roster = node.transport().roster().unwrap_or_default();
    let name = roster.seats.get(&node.id()).and_then(|seat| seat.name);
    let is_voter = voters.names.get(&node.id().0) == Some(&name.unwrap_or(node.id()).0);
    is_voter.then(|| voters.names.keys().copied().map(NodeId).collect())
}
