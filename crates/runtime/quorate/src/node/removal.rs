//! Removing a group from a node, for good.
//!
//! The group's records hold its votes. A group that started again without them could vote twice in one term. So the removal is
//! first written to the file `removed-groups`, and only then are the records released. A start completes a removal that a
//! crash has interrupted.
//!
//! The file has a line `FIRST LAST` for each range of removed groups.

use super::{Node, protocols};
use crate::GroupId;
use crate::node::GroupError;
use quorate_driver::StartError;
use quorate_process::task;
use quorate_storage::{OpenError, RecordLog};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

const FILE: &str = "removed-groups";

/// The files and directories `NAME-GROUP` that a data directory may have for a group.
#[derive(Clone, Copy)]
pub(crate) enum GroupFile {
    /// The last entry that was known to be committed.
    Committed,
    /// Marks a member that may have promised a lease.
    Promises,
    /// Marks a group that has yet to get the present voters.
    Late,
    /// The other members' records, for a restore.
    Restore,
    /// The images of a state machine on disk.
    Images,
    /// The version of the state machine that this member has promised.
    Version,
    /// The program's own directory.
    Dir,
}

impl GroupFile {
    const ALL: [Self; 7] = [
        Self::Committed,
        Self::Promises,
        Self::Late,
        Self::Restore,
        Self::Images,
        Self::Version,
        Self::Dir,
    ];

    fn prefix(self) -> &'static str {
        match self {
            Self::Committed => "committed-",
            Self::Promises => "promises-",
            Self::Late => "late-",
            Self::Restore => "restore-",
            Self::Images => "images-",
            Self::Version => "version-",
            Self::Dir => "group-",
        }
    }

    pub(crate) fn path(self, dir: &Path, group: GroupId) -> PathBuf {
        dir.join(format!("{}{}", self.prefix(), group.0))
    }

    /// The groups that have this file in `dir`.
    pub(super) fn groups(self, dir: &Path) -> io::Result<Vec<GroupId>> {
        let mut groups = Vec::new();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|it| it.strip_prefix(self.prefix()));
            groups.extend(number.and_then(|it| it.parse().ok()).map(GroupId));
        }
        Ok(groups)
    }
}

/// Why a group was not removed. It still runs if it ran before.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveError {
    /// The node was shut down.
    #[error("the node has stopped")]
    Stopped,
    /// The removal could not be made durable. It may still take effect at the next start.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file that lists the removed groups.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

#[derive(Debug, thiserror::Error)]
#[error("{0} was removed from this node, and its number cannot be used again")]
struct Removed(GroupId);

/// The removed groups, as the last number of each range by its first.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tombstones(BTreeMap<u64, u64>);

impl Tombstones {
    /// Reads the tombstones in `dir`, and deletes what is left of their groups.
    pub(super) fn open(dir: &Path, log: &RecordLog) -> Result<Self, OpenError> {
        let path = dir.join(FILE);
        let unreadable = |source| OpenError::Io {
            action: "reading",
            path: path.clone(),
            source,
        };
        let lines = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            lines => lines.map_err(unreadable)?,
        };
        let tombstones = Self::parse(&lines).ok_or_else(|| OpenError::Damaged {
            file: path.clone(),
            offset: 0,
            problem: "each line must have the first and the last group of a range".to_owned(),
        })?;
        for group in stored_groups(dir, log).map_err(unreadable)? {
            if tombstones.contains(group) {
                delete(dir, log, group);
            }
        }
        Ok(tombstones)
    }

    fn parse(lines: &str) -> Option<Self> {
        let range = |line: &str| {
            let (first, last) = line.split_once(' ')?;
            Some((first.parse().ok()?, last.parse().ok()?)).filter(|(first, last)| first <= last)
        };
        lines.lines().map(range).collect::<Option<_>>().map(Self)
    }

    fn lines(&self) -> String {
        let line = |(first, last)| format!("{first} {last}\n");
        self.0.iter().map(line).collect()
    }

    fn contains(&self, GroupId(group): GroupId) -> bool {
        let before = self.0.range(..=group).next_back();
        before.is_some_and(|(_, last)| group <= *last)
    }

    fn insert(&mut self, group: GroupId) {
        if self.contains(group) {
            return;
        }
        let GroupId(group) = group;
        let before = self.0.range(..group).next_back();
        let adjacent = before.filter(|(_, last)| **last + 1 == group);
        let first = adjacent.map_or(group, |(first, _)| *first);
        let after = group.checked_add(1).and_then(|next| self.0.remove(&next));
        self.0.insert(first, after.unwrap_or(group));
    }
}

/// The groups that have records or files in `dir`.
fn stored_groups(dir: &Path, log: &RecordLog) -> io::Result<BTreeSet<GroupId>> {
    let mut groups = BTreeSet::from_iter(log.groups());
    for file in GroupFile::ALL {
        groups.extend(file.groups(dir)?);
    }
    Ok(groups)
}

/// Deletes the records and files of a group that has a tombstone.
fn delete(dir: &Path, log: &RecordLog, group: GroupId) {
    log.discard(group);
    if let Err(error) = log.set_repaired(group, None) {
        tracing::warn!(%group, %error, "cannot delete the damaged records of a removed group; the next start tries again");
    }
    for file in GroupFile::ALL {
        let path = file.path(dir, group);
        let deleted = match file {
            GroupFile::Images | GroupFile::Dir => fs::remove_dir_all(&path),
            _ => fs::remove_file(&path),
        };
        if let Err(error) = deleted
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot delete a file of a removed group; the next start tries again");
        }
    }
}

impl Node {
    /// Removes `group` from this node for good: stops it if it runs, and deletes its records and files. The group never
    /// starts on this data directory again. Removing it a second time does no harm.
    ///
    /// This concerns one node. The other members continue without it, as if it had failed. A
    /// [`GroupSet`](crate::replica::GroupSet) removes its groups on all members.
    ///
    /// # Errors
    ///
    /// See [`RemoveError`].
    pub async fn remove_group(&self, group: GroupId) -> Result<(), RemoveError> {
        let lifecycle = self.lock_lifecycle().await.ok_or(RemoveError::Stopped)?;
        let node = self.clone();
        // The task completes the removal even if the caller stops waiting.
        let removal = task::spawn(async move {
            let _lifecycle = lifecycle;
            node.blocking(move |node| node.write_tombstone(group))
                .await?;
            node.unlink_group(group).await;
            node.0.transport.withdraw_protocol(group);
            node.blocking(move |node| node.delete_group(group)).await
        });
        removal.await.unwrap_or(Err(RemoveError::Stopped))
    }

    /// Whether `group` was [removed](Node::remove_group) from this node.
    pub fn has_removed(&self, group: GroupId) -> bool {
        self.0.removed.lock().contains(group)
    }

    /// Refuses to start a removed group.
    pub(crate) fn check_not_removed(&self, group: GroupId) -> Result<(), GroupError> {
        match self.has_removed(group) {
            true => Err(StartError::Replay(Box::new(Removed(group))).into()),
            false => Ok(()),
        }
    }

    /// The groups that have records or files on this node. Blocks on the disk.
    pub(crate) fn stored_groups(&self) -> io::Result<BTreeSet<GroupId>> {
        stored_groups(&self.0.options.data, &self.0.log)
    }

    /// Calls `unlink` if `group` is removed or [stopped](Node::stop_group), after its driver has ended.
    pub(crate) fn on_removal(&self, group: GroupId, unlink: impl FnOnce() + Send + 'static) {
        let unlinks = &mut self.0.groups.lock().unlinks;
        unlinks.entry(group).or_default().push(Box::new(unlink));
    }

    async fn blocking(
        &self,
        work: impl FnOnce(&Node) -> Result<(), RemoveError> + Send + 'static,
    ) -> Result<(), RemoveError> {
        let node = self.clone();
        let done = task::spawn_blocking(move || work(&node)).await;
        done.unwrap_or(Err(RemoveError::Stopped))
    }

    fn write_tombstone(&self, group: GroupId) -> Result<(), RemoveError> {
        let _writing = self.0.writing_removed.lock();
        let mut removed = self.0.removed.lock().clone();
        removed.insert(group);
        let path = self.0.options.data.join(FILE);
        let written =
            super::copies::replace(&self.0.options.data, FILE, removed.lines().as_bytes());
        written.map_err(|source| RemoveError::Write { path, source })?;
        *self.0.removed.lock() = removed;
        Ok(())
    }

    fn delete_group(&self, group: GroupId) -> Result<(), RemoveError> {
        let dir = &self.0.options.data;
        delete(dir, &self.0.log, group);
        // Starting another group writes the same file under this lock.
        let _groups = self.0.groups.lock();
        if let Err(error) = protocols::forget(dir, group) {
            tracing::warn!(%group, %error, "cannot delete the protocol name of a removed group");
        }
        tracing::info!(%group, "the group was removed");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_tombstones_become_one_range() {
        let mut removed = Tombstones::default();
        for group in [7, 3, 5, 4, 5, u64::MAX, 0] {
            removed.insert(GroupId(group));
        }
        let max = u64::MAX;
        assert_eq!(removed.lines(), format!("0 0\n3 5\n7 7\n{max} {max}\n"));
        let found = (0..10).filter(|group| removed.contains(GroupId(*group)));
        assert_eq!(found.collect::<Vec<_>>(), [0, 3, 4, 5, 7]);
        assert_eq!(Tombstones::parse(&removed.lines()), Some(removed));
        for damaged in ["3", "5 3", "a b"] {
            assert_eq!(Tombstones::parse(damaged), None);
        }
    }
}
