//! Finds out which batches a damaged log has lost.
//!
//! Batches are numbered within their group, so a missing one shows as soon as a later one is intact. A group's *last* batch
//! has no successor. Its loss shows in the [table of `log-end`](crate::end), or in the header of the damaged frame. If neither
//! covers a damaged place, any group without a later batch may have had one there.

use crate::GroupId;
use crate::end::Table;
use crate::frame::HEADER_BYTES;
use crate::listing::{Files, Listed, Place, Turn};
use crate::log::OWN_GROUP;
use crate::retention::Marks;
use crate::tail;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The byte that stands for the contents of a sector that cannot be read.
const UNREADABLE: u8 = 0xff;

/// Reads a whole file. Sectors that the disk cannot read become bytes that no checksum accepts.
///
/// # Errors
///
/// If the file cannot be opened, or a read fails for another reason.
pub fn read_leniently(path: &Path) -> io::Result<Bytes> {
    Ok(read_file(path)?.bytes)
}

/// The result of a lenient read.
struct Read {
    bytes: Bytes,
    /// The end of the last sector that could not be read; 0 if there is none.
    unreadable_to: usize,
}

impl From<Vec<u8>> for Read {
    fn from(bytes: Vec<u8>) -> Read {
        Read {
            bytes: bytes.into(),
            unreadable_to: 0,
        }
    }
}

fn read_file(path: &Path) -> io::Result<Read> {
    match fs::read(path) {
        Err(error) if is_unreadable(&error) => {}
        read => return read.map(Read::from),
    }
    let file = File::open(path)?;
    read_part(&file, 0, file.metadata()?.len() as usize)
}

/// Like [`read_leniently`], for `length` bytes from `offset` on.
pub(crate) fn read_leniently_at(file: &File, offset: usize, length: usize) -> io::Result<Bytes> {
    Ok(read_part(file, offset, length)?.bytes)
}

fn read_part(file: &File, offset: usize, length: usize) -> io::Result<Read> {
    let (mut bytes, mut unreadable_to) = (vec![0; length], 0);
    match file.read_exact_at(&mut bytes, offset as u64) {
        Err(error) if is_unreadable(&error) => {}
        read => return read.map(|()| bytes.into()),
    }
    for part in tail::sectors(offset, length) {
        let (at, sector) = ((offset + part.start) as u64, &mut bytes[part.clone()]);
        if file.read_exact_at(sector, at).is_err() {
            sector.fill(UNREADABLE);
            unreadable_to = part.end;
        }
    }
    let bytes = bytes.into();
    Ok(Read {
        bytes,
        unreadable_to,
    })
}

/// Whether `error` is how a disk or a file system with checksums reports a bad sector.
pub fn is_unreadable(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

/// The state of one group's batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) released: u64,
    /// The last batch that is known to have been written.
    pub(crate) written: u64,
    /// The places of the intact batches, by their numbers.
    intact: BTreeMap<u64, Place>,
    /// The turn of the last intact batch.
    last: Turn,
    /// Whether batches after `written` may be lost.
    pub(crate) is_open: bool,
}

impl Group {
    /// The intact batches that are not released, in order.
    pub(crate) fn needed(&self) -> impl Iterator<Item = (u64, Place)> {
        let batches = self.intact.range(self.released + 1..);
        batches.map(|(batch, place)| (*batch, *place))
    }

    /// Whether a batch is missing that the group needs, or may be.
    pub(crate) fn has_gaps(&self) -> bool {
        self.is_open || self.released + (self.needed().count() as u64) < self.written
    }
}

/// The state of a damaged log.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) groups: BTreeMap<u64, Group>,
    /// Whether groups that are not listed may have lost batches too.
    pub(crate) has_unknown_groups: bool,
    /// The groups that [await](crate::unrepaired) their repair since an earlier salvage.
    pub(crate) awaiting: BTreeSet<GroupId>,
    /// A round that is later than all in the files, including a torn one.
    pub(crate) unused_round: u64,
}

/// Follows the sequence of frames, and notes where it breaks.
#[derive(Default)]
struct Walk {
    survey: Survey,
    /// The frame that should come next.
    next: Turn,
    /// The first round that is needed.
    floor: u64,
    /// The round of the first frame.
    first_round: Option<u64>,
    /// The frame after the last place at which unknown frames are missing.
    resumed: Option<Turn>,
}

/// Examines the `files` of a log whose rounds up to `durable` are known to have been synced.
pub(crate) fn survey(files: &mut Files, durable: u64, table: &Table) -> io::Result<Survey> {
    let frames = files.list()?;
    let end = find_end(files, &frames, durable.max(table.round))?;
    let last_round = end.last_round;
    let mut walk = Walk::default();
    walk.survey.awaiting = table.awaiting.clone().unwrap_or_default();
    let is_kept = |frame: &&Listed| !end.is_torn || frame.header.round <= last_round;
    for frame in frames.iter().filter(is_kept) {
        if frame.is_intact || walk.is_plausible(frame) {
            walk.take(frame);
        }
        if frame.is_intact
            && frame.header.group == OWN_GROUP.0
            && let Some(marks) = Marks::decode(&files.records(frame.place)?)
        {
            // The table knows of a later mark even if that is damaged.
            if table.awaiting.is_none() || frame.header.round > table.round {
                marks.update(&mut walk.survey.awaiting);
            }
            walk.take_marks(marks);
        }
    }
    if walk.next.1 > 0 || walk.next.0 <= last_round {
        walk.resumed = Some((last_round.max(walk.next.0) + 1, 0));
    }
    if let Some(first) = walk.first_round.filter(|first| *first > walk.floor.max(1)) {
        walk.resumed = walk.resumed.max(Some((first, 0)));
    }
    let mut survey = walk.survey;
    survey.unused_round = last_round.max(walk.next.0) + 2;
    for (group, entry) in &table.groups {
        let known = survey.groups.entry(*group).or_default();
        known.released = known.released.max(entry.released);
        known.written = known.written.max(entry.written);
    }
    // The table describes the rounds up to its own, and those before the floor are not needed.
    let known = (walk.floor.max(table.round + 1), 0);
    if let Some(resumed) = walk.resumed.filter(|at| *at > known) {
        survey.has_unknown_groups = true;
        for group in survey.groups.values_mut() {
            group.is_open = group.last < resumed;
        }
    }
    Ok(survey)
}

impl Walk {
    fn take(&mut self, frame: &Listed) {
        let (header, turn) = (frame.header, frame.turn());
        let expected = match self.first_round {
            Some(_) => self.next,
            None => (*self.first_round.insert(header.round), 0),
        };
        if turn != expected {
            self.resumed = Some(turn);
        }
        self.next = match header.position.saturating_add(1) {
            next if next < header.frames => (header.round, next),
            _ => (header.round + 1, 0),
        };
        if header.group == OWN_GROUP.0 {
            return;
        }
        let group = self.survey.groups.entry(header.group).or_default();
        group.written = group.written.max(header.batch);
        if frame.is_intact {
            group.intact.insert(header.batch, frame.place);
            group.last = turn;
        }
    }

    /// Whether the header of a damaged frame is that of the very frame that should come next.
    fn is_plausible(&self, frame: &Listed) -> bool {
        let header = frame.header;
        let follows = match self.survey.groups.get(&header.group) {
            // The lost marks may have released the originals of batches that were moved.
            _ if header.group == OWN_GROUP.0 => frame.place.bytes as usize == HEADER_BYTES,
            Some(group) => header.batch == group.written + 1,
            None => header.batch == 1 && header.group != 0,
        };
        follows && frame.turn() == self.next.max((1, 0))
    }

    fn take_marks(&mut self, marks: Marks) {
        self.floor = marks.floor;
        for (group, progress) in marks.groups {
            let known = self.survey.groups.entry(group).or_default();
            known.released = known.released.max(progress.released);
            known.written = known.written.max(progress.written);
        }
    }
}

/// The end of a log.
struct End {
    /// The last round that may have been acknowledged.
    last_round: u64,
    /// Whether anything later is a torn write.
    is_torn: bool,
}

/// Decides whether the bytes after the last complete round are a [torn write](crate::tail).
fn find_end(files: &Files, frames: &[Listed], durable: u64) -> io::Result<End> {
    let intact = Vec::from_iter(frames.iter().filter(|frame| frame.is_intact));
    let seen = intact.last().map_or(0, |frame| frame.header.round);
    let mut rounds = intact.chunk_by(|a, b| a.header.round == b.header.round);
    let Some(complete) = rounds.rfind(|all| all.len() == all[0].header.frames as usize) else {
        return Ok(End {
            last_round: seen.max(durable).max(1),
            is_torn: false,
        });
    };
    let (round, first) = (complete[0].header.round, complete[0].place);
    let (mut was_written, mut may_hide_rounds) = (false, false);
    for (later, (number, path)) in files.paths[first.file as usize..].iter().enumerate() {
        let Read {
            bytes: file,
            unreadable_to,
        } = read_file(path)?;
        let end = match later {
            0 => tail::end_of_round(&file, first.offset, first.bytes as usize),
            _ => Some(0),
        };
        // A bad sector among the zeros ahead of the last round hides nothing.
        if end.is_some_and(|end| tail::is_unused(end, &file[end..], UNREADABLE)) && later == 0 {
            continue;
        }
        // An unreadable sector after the next round may hold further ones, with the headers that would say so.
        let next = end.map_or(first.offset, |end| {
            end + tail::length_of_round(&file[end..])
        });
        may_hide_rounds |= unreadable_to > next;
        // No checksum can confirm the zeros of such a round, so it would pass for a torn write.
        was_written |= unreadable_to > end.unwrap_or(first.offset);
        was_written |= match end {
            Some(end) => tail::was_written(files.id, *number, end, &file[end..]),
            // The engine's bytes of the complete round are wrong, so only its frames say where it ends.
            None => seen > round,
        };
    }
    let further = match may_hide_rounds {
        true => 2,
        false => u64::from(was_written),
    };
    let is_torn = further == 0 && seen <= round + 1 && durable <= round;
    let last_round = match is_torn {
        true => round,
        false => seen.max(durable).max(round + further),
    };
    Ok(End {
        last_round,
        is_torn,
    })
}
