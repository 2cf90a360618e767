//! The other members' records, which a restore or a repair keeps on the disk so that it needs little memory.
//!
//! `damaged/from-MEMBER/` has a [file of pieces](pieces) for each group. The files are not synced, and are fetched again after
//! a restart.

use crate::protocol::Machine;
use crate::{Bytes, GroupId, NodeId, Wire};
use quorate_machine::{Piece, Remains};
use quorate_storage::{RecordLog, pieces};
use quorate_transport::{FetchError, Identity, Witness};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const PREFIX: &str = "from-";

/// The directory for the records of `member`, in the [directory of damaged groups](quorate_storage::RecordLog::damaged_dir).
pub(super) fn dir(damaged: &Path, member: NodeId) -> PathBuf {
    damaged.join(format!("{PREFIX}{}", member.0))
}

/// The members whose records are in `damaged`.
pub(in crate::node) fn members(damaged: &Path) -> Vec<NodeId> {
    let entries = fs::read_dir(damaged).into_iter().flatten().flatten();
    let member = |name: &str| name.strip_prefix(PREFIX)?.parse().ok().map(NodeId);
    let members = entries.filter_map(|entry| member(entry.file_name().to_str()?));
    Vec::from_iter(BTreeSet::from_iter(members))
}

/// Deletes the records of all members.
pub(super) fn delete(damaged: &Path) -> io::Result<()> {
    let mut dirs = members(damaged).into_iter().map(|it| dir(damaged, it));
    dirs.try_for_each(|dir| pieces::remove_dir(&dir))
}

/// Saves the records that `witness` sends in `dir`. Returns its identity and their bytes. The outer error is this member's own.
pub(super) async fn fetch(
    witness: &mut Witness,
    dir: &Path,
) -> io::Result<Result<(Identity, u64), FetchError>> {
    let (mut out, mut written, mut bytes) = (pieces::Writer::create(dir)?, Ok(()), 0);
    let answer = witness.fetch_pieces(|group, piece| {
        if let Piece::Record(record) = &piece {
            bytes += record.len() as u64;
        }
        if written.is_ok() {
            written = out.push(group, &piece);
        }
    });
    let answer = answer.await;
    written?;
    match answer {
        Ok(_) => out.finish(false)?,
        Err(_) => pieces::remove_dir(dir)?,
    }
    Ok(answer.map(|identity| (identity, bytes)))
}

/// The file of `group` in a directory of pieces.
fn file(dir: &Path, group: GroupId) -> PathBuf {
    dir.join(group.0.to_string())
}

/// The size of this member's own remains of all damaged groups.
pub(super) fn remains_bytes(log: &RecordLog) -> u64 {
    let size = |group| fs::metadata(file(&log.damaged_dir(), group)).map_or(0, |it| it.len());
    log.damaged_groups().into_iter().map(size).sum()
}

/// Frees the space of the records that `members` have sent of `group`. The files stay, because an empty file reads as a gap,
/// while a missing one would pass for an intact log without records.
pub(super) fn free(log: &RecordLog, group: GroupId, members: &[NodeId]) -> io::Result<()> {
    for member in members {
        let path = file(&dir(&log.damaged_dir(), *member), group);
        if path.try_exists()? {
            fs::File::create(path)?;
        }
    }
    Ok(())
}

/// The number of `members` that have sent their records of `group` without a gap.
pub(super) fn count_intact(
    log: &RecordLog,
    group: GroupId,
    members: &[NodeId],
) -> io::Result<usize> {
    let mut intact = 0;
    for member in members {
        intact += usize::from(!has_gaps(&dir(&log.damaged_dir(), *member), group)?);
    }
    Ok(intact)
}

pub(super) fn has_gaps(dir: &Path, group: GroupId) -> io::Result<bool> {
    Ok(pieces::read(dir, group)?.any(|piece| piece == Piece::Gap))
}

/// The records of `group` in `dir`, which has no gaps there.
pub(super) fn records(
    dir: &Path,
    group: GroupId,
) -> io::Result<impl Iterator<Item = io::Result<Bytes>> + use<>> {
    Ok(pieces::read(dir, group)?.filter_map(|piece| match piece {
        Piece::Record(record) => Some(Ok(record)),
        Piece::Outline(_) => None,
        _ => Some(Err(io::Error::other("the fetched records are damaged"))),
    }))
}

/// Decodes files of pieces for [`Machine::repair`], and keeps the first error for [`Decoder::finish`].
#[derive(Default)]
pub(super) struct Decoder(RefCell<Option<io::Error>>);

impl Decoder {
    /// The pieces that `member` has of `group`, which are in `dir`.
    pub(super) fn remains<M: Machine<Record: Wire>>(
        &self,
        member: NodeId,
        dir: &Path,
        group: GroupId,
    ) -> io::Result<Remains<'_, M::Record>> {
        let has_gaps = has_gaps(dir, group)?;
        let fail = |error| {
            self.0.borrow_mut().get_or_insert(error);
            Piece::Gap
        };
        let pieces = pieces::read(dir, group)?.map(move |piece| match piece {
            Piece::Record(bytes) => M::Record::decode(bytes)
                .map_or_else(|error| fail(io::Error::other(error)), Piece::Record),
            Piece::Outline(outline) => Piece::Outline(outline),
            _ if has_gaps => Piece::Gap,
            _ => fail(io::Error::other("the fetched records are damaged")),
        });
        Ok(Remains::new(member, has_gaps, pieces))
    }

    /// Fails if a piece could not be decoded. The result of the repair must not be used then.
    pub(super) fn finish(self) -> io::Result<()> {
        self.0.into_inner().map_or(Ok(()), Err)
    }
}
