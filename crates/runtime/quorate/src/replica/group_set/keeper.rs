//! The task that makes a member run exactly the groups in its copy of the catalog.
//!
//! Towards the replica that decides the members, the whole set is one follower. It has followed a change once the catalog has
//! recorded the new voters, so that no later group begins with the old ones, and each earlier group has changed.

use super::catalog::{Catalog, Command, Entry, Voters};
use super::{GroupStartError, NewGroup};
use crate::node::RAFT;
use crate::replica::follow_replica::{REPEAT_AFTER, has_followed};
use crate::replica::members::Known;
use crate::replica::origin::Plan;
use crate::replica::roster::RosterUpdates;
use crate::{GroupId, Node, NodeId, RemoveError, Replica, RequestError};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::StreamExt;

/// The pause before a failed start or removal is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(super) type Start<R> = Arc<dyn Fn(&NewGroup) -> Result<R, GroupStartError> + Send + Sync>;

/// The groups on this member.
pub(super) struct Local<R> {
    /// The version of the catalog that `groups` reflects; `None` until the member has caught up.
    pub(super) version: Option<u64>,
    pub(super) groups: BTreeMap<String, Result<R, GroupStartError>>,
}

pub(super) struct Keeper<R> {
    pub(super) catalog: Replica<Catalog>,
    pub(super) numbers: Range<u64>,
    pub(super) start: Start<R>,
    pub(super) local: watch::Sender<Local<R>>,
    /// The members of the deciding replica, and its link to the roster.
    pub(super) target: watch::Receiver<Known>,
    pub(super) roster: Arc<RosterUpdates>,
    /// The members of the set, as one follower.
    pub(super) progress: watch::Sender<Known>,
    /// The groups that have anything on this member, with their members if they run.
    pub(super) present: BTreeMap<GroupId, Option<watch::Receiver<Known>>>,
}

impl<R: Send + Sync + 'static> Keeper<R> {
    /// Returns when the catalog or the node has stopped.
    pub(super) async fn run(mut self) -> Option<()> {
        self.catch_up().await?;
        loop {
            let mut changes = self.catalog.subscribe();
            let (catalog, _) = self.catalog.state().await.ok()?;
            let is_complete =
                self.remove_unlisted(&catalog).await? & self.start_listed(&catalog).await?;
            let version = Some(catalog.version);
            self.local.send_modify(|local| local.version = version);
            let retry = Instant::now() + RETRY_AFTER;
            loop {
                let is_waiting = self.follow(&catalog).await;
                tokio::select! {
                    change = changes.next() => break drop(change?),
                    () = sleep_until(retry), if !is_complete => break,
                    changed = self.target.changed() => changed.ok()?,
                    () = sleep(REPEAT_AFTER), if is_waiting => {}
                }
            }
        }
    }

    fn node(&self) -> &Node {
        self.catalog.node()
    }

    fn id(&self, entry: &Entry) -> GroupId {
        GroupId(self.numbers.start.saturating_add(entry.serial))
    }

    /// Waits until the catalog is current. An older state lists groups that were removed, and lacks some that exist.
    async fn catch_up(&mut self) -> Option<()> {
        while let Err(error) = self.catalog.query(()).await {
            if error == RequestError::Stopped {
                return None;
            }
            sleep(REPEAT_AFTER).await;
        }
        let node = self.node().clone();
        match spawn_blocking(move || node.stored_groups()).await.ok()? {
            Ok(stored) => {
                let own = stored.range(GroupId(self.numbers.start + 1)..GroupId(self.numbers.end));
                self.present.extend(own.map(|group| (*group, None)));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot look for groups that were removed while this member was down")
            }
        }
        Some(())
    }

    /// Returns whether all removals have succeeded.
    async fn remove_unlisted(&mut self, catalog: &Catalog) -> Option<bool> {
        let mut unlisted = self.present.clone();
        for entry in catalog.groups.values() {
            unlisted.remove(&self.id(entry));
        }
        // A higher number was never this set's: its records may be those of a group of an earlier program.
        unlisted.retain(|group, _| group.0 - self.numbers.start <= catalog.created);
        let is_listed = |name: &String, _: &mut _| catalog.groups.contains_key(name);
        self.local
            .send_modify(|local| local.groups.retain(is_listed));
        let mut is_complete = true;
        for group in unlisted.into_keys() {
            match self.node().remove_group(group).await {
                Ok(()) => drop(self.present.remove(&group)),
                Err(RemoveError::Stopped) => return None,
                Err(error) => {
                    tracing::error!(%group, %error, "cannot remove the group, and will try again");
                    is_complete = false;
                }
            }
        }
        Some(is_complete)
    }

    /// Returns whether all groups run.
    async fn start_listed(&mut self, catalog: &Catalog) -> Option<bool> {
        let mut is_complete = true;
        for (name, entry) in &catalog.groups {
            let group = self.id(entry);
            if self.present.entry(group).or_default().is_some() {
                continue;
            }
            let started = self.start(name, entry).await?;
            if let Err(error) = &started {
                tracing::error!(%group, name, %error, "cannot start the group, and will try again");
                is_complete = false;
            }
            let insert = |local: &mut Local<R>| drop(local.groups.insert(name.clone(), started));
            self.local.send_modify(insert);
        }
        Some(is_complete)
    }

    async fn start(&mut self, name: &str, entry: &Entry) -> Option<Result<R, GroupStartError>> {
        let (node, id) = (self.node().clone(), self.id(entry));
        let _lifecycle = node.lock_lifecycle().await?;
        if !self.numbers.contains(&id.0) {
            let why =
                "the group's number is outside this member's range: all members need the same one";
            return Some(Err(GroupStartError::new(why)));
        }
        let plan = Plan {
            voters: own_first_voters(&node, &entry.voters),
            changes: entry.voters.changes,
            target: self.target.clone(),
            started: None,
        };
        node.replicas().plans.lock().insert(id, plan);
        let (start, group) = (self.start.clone(), NewGroup::new(&node, id, name));
        let started = spawn_blocking(move || start(&group)).await;
        let started = started.unwrap_or_else(|panic| Err(GroupStartError::new(panic)));
        let plan = node.replicas().plans.lock().remove(&id);
        let Some((members, protocol)) = plan.and_then(|plan| plan.started) else {
            let why = "the start function has started no replica with the group's number";
            return Some(started.and(Err(GroupStartError::new(why))));
        };
        // The replica runs even if the function has failed afterwards, so it cannot be started again.
        self.present.insert(id, Some(members));
        if protocol != RAFT {
            self.roster.follower_protocols.lock().push(protocol);
            let roster = self.roster.clone();
            node.on_removal(id, move || roster.remove_protocol(protocol));
        }
        Some(started)
    }

    /// Publishes how far the set has followed the deciding replica. Returns whether it is still on its way.
    async fn follow(&mut self, catalog: &Catalog) -> bool {
        let target = self.target.borrow_and_update().clone();
        let Some(view) = target.view().filter(|view| !view.members.is_empty()) else {
            return false;
        };
        let unsettled = || Known {
            is_committed: false,
            ..target.clone()
        };
        let has_seen = catalog.has_seen(view.number);
        let lagging = catalog.groups.values().find_map(|entry| {
            let Some(Some(members)) = self.present.get(&self.id(entry)) else {
                return Some(unsettled());
            };
            let members = members.borrow();
            (!has_followed(&members, &target)).then(|| members.clone())
        });
        let lagging = lagging.or_else(|| (!has_seen).then(unsettled));
        let is_waiting = lagging.is_some();
        if self
            .progress
            .borrow()
            .ne(lagging.as_ref().unwrap_or(&target))
        {
            self.progress.send_replace(lagging.unwrap_or(target));
            self.roster.refresh();
        }
        if !has_seen {
            let command = Command {
                voters: Some(view.into()),
                ..Command::default()
            };
            // After an error the next call tries again.
            let _ = self.catalog.apply(command).await;
        }
        is_waiting
    }
}

/// The numbers of `voters` if this node is one of them. A later member with the same number has none of their promises.
fn own_first_voters(node: &Node, voters: &Voters) -> Option<Vec<NodeId>> {
    let roster = node.transport().roster().unwrap_or_default();
    let name = roster.seats.get(&node.id()).and_then(|seat| seat.name);
    let is_voter = voters.names.get(&node.id().0) == Some(&name.unwrap_or(node.id()).0);
    is_voter.then(|| voters.names.keys().copied().map(NodeId).collect())
}
