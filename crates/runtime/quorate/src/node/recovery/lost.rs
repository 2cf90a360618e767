//! The groups that no longer run on this member, because neither a repair nor a restore could bring back their records.

use crate::node::{GroupError, copies};
use crate::{GroupId, Node};
use quorate_driver::StartError;
use quorate_storage::OpenError;
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

/// The file of a data directory that names the lost groups, one a line. There is none if no group is lost.
pub(super) const FILE: &str = "lost-groups";

/// The files `damaged/lost-GROUP` keep the remains of the groups that were given up.
const LOST_PREFIX: &str = "lost-";

/// Why a lost group does not start.
#[derive(Debug, thiserror::Error)]
#[error(
    "the records of {0} were damaged or lost with this member's data directory, and the other members cannot replace them"
)]
struct Lost(GroupId);

pub(super) fn error(group: GroupId) -> GroupError {
    GroupError::Driver(StartError::Replay(Box::new(Lost(group))))
}

impl Node {
    /// Whether the records of `group` were lost with an earlier data directory of this member, and could not be
    /// restored: the group does not run here.
    pub fn has_lost(&self, group: GroupId) -> bool {
        self.0.recovery.state().lost.contains(&group)
    }

    /// All groups for which [`Node::has_lost`] is true. After a restore, [`Node::connect`] adds those that were not started.
    pub fn lost_groups(&self) -> Vec<GroupId> {
        self.0.recovery.state().lost.iter().copied().collect()
    }

    /// Makes `groups` [lost](Node::has_lost) for good, because records that only this member had are damaged. For an
    /// application's own records in the [log](Node::log), if [`quorate_storage::RecordLog::is_damaged`] says so. The remains
    /// are kept in the directory `damaged`.
    ///
    /// # Errors
    ///
    /// If that cannot be recorded.
    pub fn give_up(&self, groups: &[GroupId]) -> io::Result<()> {
        self.record_lost(groups)?;
        let log = &self.0.log;
        for group in groups.iter().filter(|it| log.is_damaged(**it)) {
            let kept = log.damaged_dir().join(format!("{LOST_PREFIX}{}", group.0));
            log.set_repaired(*group, Some(&kept))?;
            self.0.recovery.state().lost_to_damage.insert(*group);
            tracing::error!(%group, remains = %kept.display(), "the group's records are damaged and have no other copy, so it no longer runs on this member");
        }
        self.tidy_after_repairs()
    }

    /// Adds `groups` to the lost ones, and makes all of them durable.
    pub(super) fn record_lost(&self, groups: &[GroupId]) -> io::Result<()> {
        let _writing = self.0.recovery.writing_lost.lock();
        self.0.recovery.state().lost.extend(groups);
        let lost = self.lost_groups();
        if lost.is_empty() {
            return Ok(());
        }
        let lines: String = lost.iter().map(|group| format!("{}\n", group.0)).collect();
        copies::replace(&self.0.options.data, FILE, lines.as_bytes())
    }

    /// The groups that were given up because of damage.
    pub(super) fn lost_to_damage(&self) -> BTreeSet<GroupId> {
        self.0.recovery.state().lost_to_damage.clone()
    }
}

/// The groups that the member of this data directory has lost.
pub(super) fn read(dir: &Path) -> Result<BTreeSet<GroupId>, OpenError> {
    let path = dir.join(FILE);
    let lines = match fs::read_to_string(&path) {
        Ok(lines) => lines,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        Err(source) => {
            return Err(OpenError::Io {
                action: "reading",
                path,
                source,
            });
        }
    };
    let groups = lines.lines().map(|line| line.parse().map(GroupId));
    groups
        .collect::<Result<_, _>>()
        .map_err(|_| OpenError::Damaged {
            file: path,
            offset: 0,
            problem: "each line must contain a group id".to_owned(),
        })
}

/// The groups whose remains are kept in `damaged` because they were given up.
pub(super) fn given_up(damaged: &Path) -> BTreeSet<GroupId> {
    let entries = fs::read_dir(damaged).into_iter().flatten().flatten();
    let group = |name: &str| name.strip_prefix(LOST_PREFIX)?.parse().ok().map(GroupId);
    BTreeSet::from_iter(entries.filter_map(|entry| group(entry.file_name().to_str()?)))
}
