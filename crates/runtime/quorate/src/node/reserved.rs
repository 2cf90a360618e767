//! Ranges of group numbers that belong to a [`GroupSet`](crate::replica::GroupSet), whose groups start after the node has connected.
//!
//! A [restore](Node::restore) normally gives up the groups that have not started by then. For a reserved group it keeps the
//! other members' records in the file `restore-GROUP` instead. They still cover all that the member has promised when the
//! group starts, because the member has taken no part in the group in between.

use super::Node;
use super::removal::GroupFile;
use crate::{Bytes, GroupId};
use prost::Message;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

/// The content of the file, which ends with its CRC-32.
#[derive(Message)]
struct Saved {
    #[prost(message, repeated, tag = "1")]
    members: Vec<Records>,
}

#[derive(Message)]
struct Records {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    records: Vec<Bytes>,
}

/// Durably saves the records that each other member has of `group`.
pub(super) fn save(dir: &Path, group: GroupId, members: Vec<Vec<Bytes>>) -> io::Result<()> {
    let members = Vec::from_iter(members.into_iter().map(|records| Records { records }));
    let mut bytes = Saved { members }.encode_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    quorate_process::disk::replace(&GroupFile::Restore.path(dir, group), &bytes)
}

/// The records that were saved for `group`, if any.
pub(super) fn load(dir: &Path, group: GroupId) -> io::Result<Option<Vec<Vec<Bytes>>>> {
    let path = GroupFile::Restore.path(dir, group);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes?,
    };
    let parts = bytes.split_last_chunk();
    let intact = parts.filter(|(content, sum)| crc32fast::hash(content).to_le_bytes() == **sum);
    let Some(Ok(saved)) = intact.map(|(content, _)| Saved::decode(content)) else {
        let why = format!("{} is damaged: restore the member again", path.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    };
    Ok(Some(Vec::from_iter(
        saved.members.into_iter().map(|it| it.records),
    )))
}

/// Durably deletes the saved records, which must not be applied again once the group has run.
pub(super) fn delete(dir: &Path, group: GroupId) -> io::Result<()> {
    quorate_process::disk::remove(&GroupFile::Restore.path(dir, group))
}

impl Node {
    /// Reserves `numbers`, of which the first is for a catalog. Returns the reason if that is not possible.
    pub(crate) fn reserve_groups(&self, numbers: Range<u64>) -> Result<(), &'static str> {
        let groups = self.0.groups.lock();
        let mut reserved = self.0.reserved.lock();
        let overlaps = |other: &Range<u64>| other.start < numbers.end && numbers.start < other.end;
        if groups.peers.is_some() {
            return Err("the node is connected already");
        }
        if reserved.iter().any(overlaps) || groups.stops.keys().any(|it| numbers.contains(&it.0)) {
            return Err("another group or set has some of them");
        }
        reserved.push(numbers);
        Ok(())
    }

    /// Whether `group` is in a reserved range, and is not its catalog.
    pub(crate) fn is_reserved(&self, group: GroupId) -> bool {
        let reserved = self.0.reserved.lock();
        reserved
            .iter()
            .any(|numbers| numbers.start < group.0 && group.0 < numbers.end)
    }
}
