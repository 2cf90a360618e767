//! Finds out which batches a damaged log has lost.
//!
//! Batches are numbered within their group, so a missing one shows as soon as a later one is intact. A group's *last* batch
//! has no successor. Its loss shows in the [table of `log-end`](crate::end), or in the header of the damaged frame. If neither
//! covers a damaged place, any group without a later batch may have had one there.

use crate::end::Table;
use crate::frame::{self, HEADER_BYTES, Header};
use crate::log::{LogId, OWN_GROUP};
use crate::retention::Marks;
use crate::tail::{self, SECTOR_BYTES};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Reads a whole file. Sectors that the disk cannot read become bytes that no checksum accepts.
///
/// # Errors
///
/// If the file cannot be opened, or a read fails for another reason.
pub fn read_leniently(path: &Path) -> io::Result<Bytes> {
    match fs::read(path) {
        Err(error) if is_unreadable(&error) => {}
        read => return read.map(Bytes::from),
    }
    let file = File::open(path)?;
    let mut bytes = vec![0; file.metadata()?.len() as usize];
    for (number, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
        let offset = (number * SECTOR_BYTES) as u64;
        if file.read_exact_at(sector, offset).is_err() {
            sector.fill(0xff);
        }
    }
    Ok(bytes.into())
}

/// Whether `error` is how a disk or a file system with checksums reports a bad sector.
pub fn is_unreadable(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

/// A frame in a file.
pub(crate) struct Frame {
    pub(crate) header: Header,
    pub(crate) place: Range<usize>,
    /// If not, the header is only what the damaged frame claims.
    pub(crate) is_intact: bool,
}

/// All frames of the log `id` in `file`, including damaged ones that still have that id.
pub(crate) fn frames(file: &[u8], id: LogId) -> impl Iterator<Item = Frame> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while at + HEADER_BYTES <= file.len() {
            let (start, rest) = (at, &file[at..]);
            at += 1;
            let Some(length) = frame::length(rest, id) else {
                continue;
            };
            let intact = frame::decode(rest, id).map(|(header, _)| header);
            if intact.is_some() {
                at = start + length;
            }
            return Some(Frame {
                header: intact.or_else(|| frame::claimed_header(rest, length))?,
                place: start..start + length,
                is_intact: intact.is_some(),
            });
        }
        None
    })
}

/// The round and the position of a frame, by which frames are ordered.
pub(crate) type Turn = (u64, u32);

/// The state of one group's batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub(crate) released: u64,
    /// The last batch that is known to have been written.
    pub(crate) written: u64,
    /// The last intact batch, and the first of the intact ones that lead up to it without a gap.
    intact: Option<(u64, u64)>,
    /// The place of the last intact batch.
    last: Turn,
    /// Whether batches after `written` may be lost.
    pub(crate) is_open: bool,
}

impl Group {
    /// Whether a batch is missing that the group needs, or may be.
    pub(crate) fn has_gaps(&self) -> bool {
        let covers = |(first, last)| first <= self.released + 1 && last == self.written;
        self.is_open || (self.released < self.written && !self.intact.is_some_and(covers))
    }
}

/// The state of a damaged log.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) groups: BTreeMap<u64, Group>,
    /// Whether groups that are not listed may have lost batches too.
    pub(crate) has_unknown_groups: bool,
    /// The frames from this round on are a torn write, and are ignored.
    pub(crate) torn_round: Option<u64>,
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

/// Examines the files of the log `id`, whose rounds up to `durable` are known to have been synced.
pub(crate) fn survey(
    files: &[(u64, PathBuf)],
    id: LogId,
    durable: u64,
    table: &Table,
) -> io::Result<Survey> {
    let durable = durable.max(table.round);
    let end = find_end(files, id, durable)?;
    let mut walk = Walk::default();
    walk.survey.torn_round = end.torn_round;
    for (_, path) in files {
        let file = read_leniently(path)?;
        for frame in frames(&file, id) {
            if end.torn_round.is_none_or(|torn| frame.header.round < torn) {
                walk.take(&frame, &file);
            }
        }
    }
    if walk.next.1 > 0 || walk.next.0 <= end.last_round {
        walk.resumed = Some((end.last_round.max(walk.next.0) + 1, 0));
    }
    if let Some(first) = walk.first_round.filter(|first| *first > walk.floor.max(1)) {
        walk.resumed = walk.resumed.max(Some((first, 0)));
    }
    let mut survey = walk.survey;
    for (group, entry) in &table.groups {
        let known = survey.groups.entry(*group).or_default();
        known.released = known.released.max(entry.released);
        known.written = known.written.max(entry.written);
    }
    if let Some(resumed) = walk.resumed.filter(|at| *at > (table.round + 1, 0)) {
        survey.has_unknown_groups = true;
        for group in survey.groups.values_mut() {
            group.is_open = group.last < resumed;
        }
    }
    Ok(survey)
}

impl Walk {
    fn take(&mut self, frame: &Frame, file: &Bytes) {
        let header = frame.header;
        let turn = (header.round, header.position);
        if turn < self.next || (!frame.is_intact && !self.is_plausible(frame)) {
            return;
        }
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
            if frame.is_intact {
                self.take_marks(&file.slice(frame.place.clone()));
            }
            return;
        }
        let group = self.survey.groups.entry(header.group).or_default();
        group.written = group.written.max(header.batch);
        if frame.is_intact {
            let run = group.intact.filter(|(_, last)| last + 1 == header.batch);
            group.intact = Some((run.map_or(header.batch, |(first, _)| first), header.batch));
            group.last = turn;
        }
    }

    /// Whether the header of a damaged frame is that of the very frame that should come next.
    fn is_plausible(&self, frame: &Frame) -> bool {
        let header = frame.header;
        let follows = match self.survey.groups.get(&header.group) {
            // The lost marks may have released the originals of batches that were moved.
            _ if header.group == OWN_GROUP.0 => frame.place.len() == HEADER_BYTES,
            Some(group) => header.batch == group.written + 1,
            None => header.batch == 1 && header.group != 0,
        };
        follows && (header.round, header.position) == self.next.max((1, 0))
    }

    fn take_marks(&mut self, frame: &Bytes) {
        let records = frame::records(frame).unwrap_or_default();
        for marks in records.iter().filter_map(|record| Marks::decode(record)) {
            self.floor = marks.floor;
            for (group, progress) in marks.groups {
                let known = self.survey.groups.entry(group).or_default();
                known.released = known.released.max(progress.released);
                known.written = known.written.max(progress.written);
            }
        }
    }
}

/// The end of a log.
struct End {
    /// The last round that may have been acknowledged.
    last_round: u64,
    torn_round: Option<u64>,
}

/// Decides whether the bytes after the last complete round are a [torn write](crate::tail).
fn find_end(files: &[(u64, PathBuf)], id: LogId, durable: u64) -> io::Result<End> {
    let (mut seen, mut was_written) = (0, false);
    for (number, path) in files.iter().rev() {
        let file = read_leniently(path)?;
        let (mut complete, mut first, mut count) = (None, None::<Frame>, 0);
        for frame in frames(&file, id).filter(|frame| frame.is_intact) {
            let header = frame.header;
            seen = seen.max(header.round);
            count += 1;
            if first
                .as_ref()
                .is_none_or(|it| it.header.round != header.round)
            {
                (first, count) = (Some(frame), 1);
            }
            if let Some(first) = first.as_ref().filter(|_| count == header.frames) {
                complete = complete.max(Some((header.round, first.place.start, first.place.len())));
            }
        }
        let Some((round, start, bytes)) = complete else {
            was_written |= tail::was_written(*number, 0, &file);
            continue;
        };
        was_written |= match tail::end_of_round(&file, start, bytes) {
            Some(end) => tail::was_written(*number, end, &file[end..]),
            // The engine's bytes of the complete round are wrong, so only its frames say where it ends.
            None => seen > round,
        };
        let is_torn = !was_written && seen <= round + 1 && durable <= round;
        return Ok(match is_torn {
            true => End {
                last_round: round,
                torn_round: Some(round + 1),
            },
            false => End {
                last_round: seen.max(durable).max(round + u64::from(was_written)),
                torn_round: None,
            },
        });
    }
    Ok(End {
        last_round: seen.max(durable).max(1),
        torn_round: None,
    })
}
