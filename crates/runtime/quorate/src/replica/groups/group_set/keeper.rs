//! The task that makes a member run exactly the groups in its copy of the catalog.
//!
//! Towards the replica that decides the members, the whole set is one follower. It has followed a change once the catalog has
//! recorded the new voters, so that no later group begins with the old ones, and each earlier group has changed.

use super::catalog::{Catalog, Command, Entry};
use super::local::{Listed, Tasks};
use crate::replica::members::Known;
use crate::replica::members::follow_replica::{REPEAT_AFTER, has_followed};
use crate::{GroupId, Replica, RequestError};
use quorate_process::task::{self, SpawnBoxed};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::StreamExt;

/// The requests to restart one group that may wait.
const RESTARTS_MAX: usize = 16;

pub(super) struct Keeper<R> {
    pub(super) catalog: Replica<Catalog>,
    /// The members of the deciding replica.
    pub(super) target: watch::Receiver<Known>,
    /// The members of the set, as one follower.
    pub(super) progress: watch::Sender<Known>,
    pub(super) tasks: Arc<Tasks<R>>,
}

impl<R: Send + Sync + 'static> Keeper<R> {
    /// Returns when the catalog has stopped.
    pub(super) async fn run(mut self) -> Option<()> {
        let (mut stored, mut running) = (self.catch_up().await?, JoinSet::new());
        loop {
            let mut changes = self.catalog.subscribe();
            let (catalog, _) = self.catalog.state().await.ok()?;
            self.adopt(&catalog, &mut stored, &mut running);
            loop {
                let is_waiting = self.follow(&catalog).await;
                tokio::select! {
                    change = changes.next() => break drop(change?),
                    changed = self.target.changed() => changed.ok()?,
                    () = sleep(REPEAT_AFTER), if is_waiting => {}
                    Some(ended) = running.join_next() => {
                        task::resume_panic(ended);
                    }
                }
            }
        }
    }

    fn id(&self, entry: &Entry) -> GroupId {
        GroupId(self.tasks.numbers.start.saturating_add(entry.serial))
    }

    /// Waits until the catalog is current, because an older state lists groups that were removed, and lacks some that exist.
    /// Returns the set's groups that have records or files on this member.
    async fn catch_up(&self) -> Option<BTreeSet<GroupId>> {
        while let Err(error) = self.catalog.query(()).await {
            if error == RequestError::Stopped {
                return None;
            }
            sleep(REPEAT_AFTER).await;
        }
        let (node, numbers) = (self.tasks.node.clone(), &self.tasks.numbers);
        let stored = task::spawn_blocking(move || node.stored_groups());
        let mut stored = stored.finish().await?.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot look for groups that were removed while this member was down");
            BTreeSet::new()
        });
        stored.retain(|group| (numbers.start + 1..numbers.end).contains(&group.0));
        Some(stored)
    }

    /// Publishes the list of `catalog`, and adds a task to `running` for each group that is new or no longer listed. Takes
    /// the groups that the catalog has decided about out of `stored`.
    fn adopt(
        &self,
        catalog: &Catalog,
        stored: &mut BTreeSet<GroupId>,
        running: &mut JoinSet<Option<()>>,
    ) {
        let (mut new, mut gone) = (Vec::new(), Vec::new());
        self.tasks.local.send_modify(|local| {
            local.groups.retain(|name, listed| {
                let entry = catalog.groups.get(name);
                let is_listed = entry.is_some_and(|entry| self.id(entry) == listed.id);
                gone.extend((!is_listed).then(|| (listed.id, Some(name.clone()))));
                is_listed
            });
            for (name, entry) in &catalog.groups {
                if !local.groups.contains_key(name) {
                    let (id, started, members) = (self.id(entry), None, None);
                    let (restart, restarts) = mpsc::channel(RESTARTS_MAX);
                    local.groups.insert(
                        name.clone(),
                        Listed {
                            id,
                            started,
                            members,
                            starts: 0,
                            restart,
                        },
                    );
                    stored.remove(&id);
                    new.push((name.clone(), id, entry.voters.clone(), restarts));
                }
            }
            // A higher number was never this set's: its records may be those of a group of an earlier program.
            let was_created =
                |group: &GroupId| group.0 - self.tasks.numbers.start <= catalog.created;
            gone.extend(
                stored
                    .iter()
                    .copied()
                    .filter(was_created)
                    .map(|group| (group, None)),
            );
            stored.retain(|group| !was_created(group));
            local.removing.extend(gone.iter().cloned());
            local.version = Some(catalog.version);
        });
        for (group, _) in gone {
            running.spawn_boxed(self.tasks.clone().remove(group));
        }
        for (name, id, voters, restarts) in new {
            running.spawn_boxed(self.tasks.clone().start(name, id, voters, restarts));
        }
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
        let lagging = self
            .tasks
            .local
            .borrow()
            .groups
            .values()
            .find_map(|listed| {
                let members = match listed.members.as_ref().map(watch::Receiver::borrow) {
                    Some(members) if has_followed(&members, &target) => return None,
                    Some(members) => members.clone(),
                    None => unsettled(),
                };
                Some((members, listed.has_failed().then_some(listed.id)))
            });
        let (lagging, failed) = lagging.unzip();
        let (roster, set) = (&self.tasks.roster, GroupId(self.tasks.numbers.start));
        roster.failed_followers.lock().insert(set, failed.flatten());
        let lagging = lagging.or_else(|| (!has_seen).then(unsettled));
        let is_waiting = lagging.is_some();
        if self
            .progress
            .borrow()
            .ne(lagging.as_ref().unwrap_or(&target))
        {
            self.progress.send_replace(lagging.unwrap_or(target));
            roster.refresh();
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
