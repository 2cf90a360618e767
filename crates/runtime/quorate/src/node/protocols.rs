//! The file `consensus` of a data directory: the protocol that wrote the records of each replicated group.
//!
//! Records do not name their protocol, and one protocol's bytes can decode as another's. The file has one line, such as
//! `1 zab`, for each group that does not use Raft. So a directory that has only ever run Raft has no such file.
//!
//! The handshake names the protocol too. A group number for each protocol would also separate their records and messages, but
//! members with different protocols would then wait for each other without an error.

use super::{GroupFile, Node, identity};
use crate::GroupId;
use crate::node::GroupError;
use crate::replica::{ConsensusError, StartError};
use quorate_machine::Piece;
use quorate_storage::ReadError;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

pub(super) const FILE: &str = "consensus";

/// The protocol of every group that the file does not list.
pub(crate) const RAFT: &str = "raft";

fn read(dir: &Path) -> io::Result<BTreeMap<GroupId, String>> {
    let path = dir.join(FILE);
    let lines = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        lines => lines?,
    };
    let entry = |line: &str| {
        let (group, name) = line.split_once(' ')?;
        Some((GroupId(group.parse().ok()?), name.to_owned()))
    };
    let entries: Option<_> = lines.lines().map(entry).collect();
    entries.ok_or_else(|| {
        let why = format!(
            "{}: each line must have a group and a protocol",
            path.display()
        );
        io::Error::new(ErrorKind::InvalidData, why)
    })
}

/// The protocol that wrote the records of `group` in `dir`.
pub(crate) fn stored(dir: &Path, group: GroupId) -> io::Result<String> {
    Ok(read(dir)?.remove(&group).unwrap_or_else(|| RAFT.to_owned()))
}

pub(super) fn store(dir: &Path, group: GroupId, name: &str) -> io::Result<()> {
    let mut groups = read(dir)?;
    groups.insert(group, name.to_owned());
    let listed = groups.iter().filter(|(_, name)| *name != RAFT);
    let lines: String = listed
        .map(|(group, name)| format!("{} {name}\n", group.0))
        .collect();
    super::copies::replace(dir, FILE, lines.as_bytes())
}

/// Deletes the line of a group that was removed.
pub(super) fn forget(dir: &Path, group: GroupId) -> io::Result<()> {
    match stored(dir, group)? == RAFT {
        true => Ok(()),
        false => store(dir, group, RAFT),
    }
}

impl Node {
    /// Binds `group` to the protocol `name`, in the data directory and towards peers. A group without records may still
    /// change its protocol, so that a mistake in a new member's configuration can be corrected.
    pub(crate) fn bind_protocol(
        &self,
        group: GroupId,
        name: &'static str,
    ) -> Result<(), ConsensusError> {
        let groups = self.0.groups.lock();
        if groups.stopped || groups.stops.contains_key(&group) {
            // Starting the group fails with the reason.
            return Ok(());
        }
        let checked = self
            .0
            .recovery
            .if_restoring(|it| it.check_protocol(group, name));
        checked.transpose()?;
        let dir = &self.0.options.data;
        let stored = stored(dir, group).map_err(StartError::unreadable)?;
        if stored != name {
            let is_unbound = stored == RAFT && self.is_reserved(group) && self.has_only_gaps(group);
            if !is_unbound && self.has_records(group).map_err(StartError::unreadable)? {
                return Err(ConsensusError::Directory {
                    data: dir.clone(),
                    stored,
                    configured: name,
                });
            }
            store(dir, group, name).map_err(StartError::unreadable)?;
            // Once the node is connected, only the transport may write the identity.
            if groups.peers.is_none() {
                identity::rewrite(&self.0.options).map_err(StartError::unreadable)?;
            }
        }
        self.0.transport.announce_protocol(group, name);
        Ok(())
    }

    /// Whether this member has taken part in `group` before, with this data directory or with one that it has lost.
    pub(crate) fn has_history(&self, group: GroupId) -> Result<bool, ReadError> {
        let is_restored = self.0.recovery.if_restoring(|it| it.has(group)) == Some(true);
        let is_saved = GroupFile::Restore
            .path(&self.0.options.data, group)
            .exists();
        Ok(is_restored || is_saved || self.has_records(group)?)
    }

    /// A restore or a repair can count a group of a set as damaged before that group has ever started on this member.
    fn has_only_gaps(&self, group: GroupId) -> bool {
        let log = &self.0.log;
        let mut refuse_records = |piece| match piece {
            Piece::Gap => Ok(()),
            _ => Err("one record is enough".into()),
        };
        log.is_damaged(group) && log.pieces(group, &mut refuse_records).is_ok()
    }

    fn has_records(&self, group: GroupId) -> Result<bool, ReadError> {
        if self.0.log.is_damaged(group) {
            return Ok(true);
        }
        match self
            .0
            .log
            .replay(group, &mut |_| Err("one record is enough".into()))
        {
            Ok(_) => Ok(false),
            Err(ReadError::Refused { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

impl StartError {
    /// The data directory cannot be used for a group.
    pub(crate) fn unreadable(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        GroupError::Driver(quorate_driver::StartError::Replay(error.into())).into()
    }
}
