//! The recovery scan, which distinguishes a torn last write from the loss of acknowledged data.
//!
//! The log is written in *rounds*: one write with the batches that were queued, then one sync, then
//! the next round. So when a batch of round *r + 1* is on the disk, round *r* was synced and
//! acknowledged. It follows that
//!
//! - the last round is cut off if it [looks like a torn write](crate::tail), which was not acknowledged;
//! - damage in any earlier round, or a round that is missing, is a disk that lost what it had
//!   promised: the log is refused.
//!
//! The engine's own recovery cuts the newest file at the first thing that it cannot read, whatever
//! follows: of 380 single bits flipped in the middle of a log, 37 made it drop every later batch
//! without an error. Therefore, before it runs, the files are searched for intact frames, damaged
//! places skipped, and recovery learns how far it must leave each file alone.
//!
//! Rounds whose batches were all released are deleted with their files, oldest first. The log's own
//! group says from which round on everything is needed ([`retention`](crate::retention)): files that
//! begin later have lost something. A file system that forgets one deletion and keeps a later one would
//! make it look like damage; those with a journal do not.
//!
//! That there was a round *r* does not mean that it was synced: after a failed sync the kernel shows bytes that are not
//! on the disk. So the last round is written and synced again before a log opens ([`Scan::unsynced`]), and only then
//! comes round *r + 1*.
//!
//! An opened log begins with an empty round, and a closed one ends with one, so what was there before
//! is never in the last round.
//!
//! A log whose end was cut off or damaged looks like one with a torn write. The last durable round is therefore also
//! recorded outside the log ([`end`](crate::end)), and a log without that round, or without a batch in the table there, is refused.
//! Two cases remain undecidable: a lost end or a sector of zeros in rounds that this record does not cover, because a crash came
//! first, and an older copy of the whole directory.

use crate::end::Table;
use crate::frame::{self, Header};
use crate::log::{LogId, OWN_GROUP};
use crate::retention::{Marks, Progress, Segment};
use crate::search::{Found, Search};
use crate::{GroupId, OpenError, tail};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

/// The result of scanning the log's files.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The highest round of which a frame was found; 0 for an empty log.
    pub(crate) last_round: u64,
    /// All files, oldest first.
    files: Vec<PathBuf>,
    /// How much of each file was acknowledged: everything before the last round, and that round too if `log-end` names it.
    pub(crate) acknowledged: HashMap<PathBuf, u64>,
    /// The files that have zeros after their last round, each with its length without them.
    pub(crate) zeros_from: HashMap<PathBuf, u64>,
    /// The newest file, an offset in it and the bytes that belong there, if its last round lacks only a part of its length.
    pub(crate) lost_length: Option<(PathBuf, u64, Vec<u8>)>,
    /// The last acknowledged batch of each group.
    pub(crate) batches: BTreeMap<u64, u64>,
    /// The last batch of each group in the last round.
    pub(crate) last_batches: BTreeMap<u64, u64>,
    /// The files, and what they hold.
    pub(crate) segments: Vec<Segment>,
    /// No round before this one is needed.
    pub(crate) floor: u64,
    /// Each group's released records, and its progress at that time.
    pub(crate) marks: HashMap<u64, Progress>,
    /// The groups that [await](crate::unrepaired) their repair.
    pub(crate) awaiting: BTreeSet<GroupId>,
    /// The marks of the last round. They count only if that round is recovered, because they may release what its batches
    /// [replace](crate::unused), or end a repair.
    last_marks: Option<Marks>,
}

impl Scan {
    /// Applies the marks of the last round, which is known to be durable or was recovered.
    pub(crate) fn accept_last_marks(&mut self) {
        if let Some(marks) = self.last_marks.take() {
            marks.update(&mut self.awaiting);
            self.marks.extend(marks.groups);
        }
    }

    /// Describes a group that has fewer acknowledged batches than `table` says.
    fn shortfall(&self, table: &Table) -> Option<String> {
        table.groups.iter().find_map(|(group, entry)| {
            let marked = self.marks.get(group).map_or(0, |marked| marked.written);
            let found = self.batches.get(group).map_or(marked, |it| marked.max(*it));
            let written = entry.written;
            (found < written).then(|| {
                format!("group {group} has written {written} batches, but the files have {found}")
            })
        })
    }

    /// Files that may never have been synced, each with the offset from which: the last round, and a file begun after
    /// it.
    pub(crate) fn unsynced(&self) -> Vec<(PathBuf, u64)> {
        let mut unsynced = Vec::new();
        for path in self.files.iter().rev() {
            let acknowledged = self.acknowledged.get(path).copied();
            unsynced.push((path.clone(), acknowledged.unwrap_or(0)));
            if acknowledged.is_some() {
                break;
            }
        }
        unsynced
    }
}

/// The number of files of the engine in `dir`, and their bytes: a log that was never completely
/// created has little more than a file header.
pub(crate) fn segment_bytes(dir: &Path) -> Result<u64, OpenError> {
    let mut bytes = 0;
    for (_, path) in segments(dir)? {
        let metadata = path.metadata().map_err(OpenError::io("reading", &path))?;
        bytes += metadata.len();
    }
    Ok(bytes)
}

/// Reads all files of the log and says what recovery must keep. The rounds up to `durable` and the batches in `table` are
/// known to have been synced.
pub(crate) fn scan(dir: &Path, id: LogId, durable: u64, table: &Table) -> Result<Scan, OpenError> {
    let segments = segments(dir)?;
    let mut scanner = Scanner::default();
    let Some((first, oldest)) = segments.first() else {
        return Err(damaged(dir, 0, "all files are missing".to_owned()));
    };
    for (expected, (number, path)) in (*first..).zip(&segments) {
        if *number != expected {
            return Err(damaged(path, 0, format!("file {expected} is missing")));
        }
        scanner.file(*number, path, id)?;
        scanner.found.files.push(path.clone());
    }
    scanner.require(durable, oldest)?;
    // The table has a checksum of its own, so it may cover more than `durable` does.
    if scanner.found.shortfall(table).is_some() {
        scanner.require(table.round, oldest)?;
    }
    if let Some(problem) = scanner.found.shortfall(table) {
        return Err(damaged(dir, 0, problem));
    }
    scanner.finish(oldest)
}

#[derive(Default)]
struct Scanner {
    found: Scan,
    /// Round and position of the frame that has to come next, unless the round is over.
    next: (u64, u32),
    /// Where the frame found last ends.
    end: Option<(PathBuf, u64)>,
    /// How many frames the current round has.
    frames: u32,
    /// The first frame that is missing from the current round, and what comes after it.
    gap: Option<(PathBuf, u64)>,
}

impl Scanner {
    fn file(&mut self, number: u64, path: &Path, id: LogId) -> Result<(), OpenError> {
        let mut segment = Segment {
            number,
            ..Segment::default()
        };
        let mut at = 0;
        let unread = |error| OpenError::io("reading", path)(error);
        let file = fs::File::open(path).map_err(unread)?;
        let mut search = Search::new(&file, id);
        // The first frame of the file's last round.
        let mut first_frame = None;
        while let Some(found) = search.next_frame().map_err(unread)? {
            let Found {
                offset,
                header,
                bytes,
            } = found;
            // Damage begins where the last intact frame of this file ended.
            self.frame(path, at as u64, header)?;
            if segment.first_round == 0 {
                segment.first_round = header.round;
            }
            if header.group == OWN_GROUP.0 {
                self.marks(path, offset, &Bytes::copy_from_slice(bytes))?;
            } else {
                segment.needed.insert(header.group, header.batch);
            }
            at = offset + bytes.len();
            self.end = Some((path.to_owned(), at as u64));
            if header.position == 0 {
                first_frame = Some(offset..at);
            }
        }
        let leftovers = first_frame.map(|frame| tail::leftovers(&file, number, frame));
        let leftovers = leftovers.transpose().map_err(unread)?.unwrap_or_default();
        let zeros = leftovers.zeros_from.map(|start| (path.to_owned(), start));
        self.found.zeros_from.extend(zeros);
        self.found.lost_length = (leftovers.lost_length).map(|(at, it)| (path.to_owned(), at, it));
        // Recovery cuts off the zeros and the torn write that may follow the last frame.
        segment.bytes = at as u64;
        if segment.first_round > 0 {
            self.found.segments.push(segment);
        }
        Ok(())
    }

    /// Reads what the log's own group says.
    fn marks(&mut self, path: &Path, at: usize, frame: &Bytes) -> Result<(), OpenError> {
        let records = frame::records(frame).unwrap_or_default();
        if records.is_empty() {
            return Ok(());
        }
        let Some(marks) = Marks::decode(&records) else {
            let problem = "the log's own record cannot be read".to_owned();
            return Err(damaged(path, at as u64, problem));
        };
        self.found.floor = marks.floor;
        // Releases in a round without batches depend on nothing else in it.
        if self.frames == 1 {
            self.found.marks.extend(marks.groups.iter().copied());
        }
        self.found.last_marks = Some(marks);
        Ok(())
    }

    /// Checks that the log reaches the end of the round `durable`, and protects that round from recovery.
    fn require(&mut self, durable: u64, oldest: &Path) -> Result<(), OpenError> {
        if durable == 0 || durable < self.found.last_round {
            return Ok(());
        }
        if durable > self.found.last_round || !self.is_round_complete() {
            let end = self.gap.take().or(self.end.take());
            let (file, offset) = end.unwrap_or((oldest.to_owned(), 0));
            let problem = format!(
                "the end of the log is missing or damaged: round {durable} was acknowledged"
            );
            return Err(damaged(&file, offset, problem));
        }
        self.acknowledge();
        Ok(())
    }

    fn is_round_complete(&self) -> bool {
        self.next.1 == self.frames && self.gap.is_none()
    }

    fn finish(self, oldest: &Path) -> Result<Scan, OpenError> {
        let found = self.found;
        let first_round = found.segments.first().map(|file| file.first_round);
        if first_round.is_some_and(|first| first > found.floor.max(1)) {
            let problem = format!("round {} is missing, before this file", found.floor.max(1));
            return Err(damaged(oldest, 0, problem));
        }
        Ok(found)
    }

    fn frame(&mut self, path: &Path, at: u64, header: Header) -> Result<(), OpenError> {
        let (round, position) = self.next;
        if header.round > self.found.last_round {
            let is_first = self.found.last_round == 0;
            let complete = self.is_round_complete();
            if !is_first && (!complete || header.round != self.found.last_round + 1) {
                let (file, offset) = self.gap.take().unwrap_or((path.to_owned(), at));
                let problem = format!("a batch is missing, though round {} follows", header.round);
                return Err(damaged(&file, offset, problem));
            }
            self.begin_round(header);
        } else if header.round != round || header.position < position {
            let problem = format!("a batch of round {} is out of place", header.round);
            return Err(damaged(path, at, problem));
        }
        if header.position != self.next.1 && self.gap.is_none() {
            self.gap = Some((path.to_owned(), at));
        }
        self.next = (header.round, header.position + 1);
        self.found.last_batches.insert(header.group, header.batch);
        Ok(())
    }

    /// Marks all frames found so far as acknowledged.
    fn acknowledge(&mut self) {
        if let Some((path, bytes)) = self.end.take() {
            self.found.acknowledged.insert(path, bytes);
        }
        let before = std::mem::take(&mut self.found.last_batches);
        self.found.batches.extend(before);
        self.found.accept_last_marks();
    }

    /// A new round has begun: what came before was acknowledged.
    fn begin_round(&mut self, header: Header) {
        self.acknowledge();
        self.found.last_round = header.round;
        self.frames = header.frames;
        self.next = (header.round, 0);
    }
}

/// The engine's files by number.
pub(crate) fn segments(dir: &Path) -> Result<Vec<(u64, PathBuf)>, OpenError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(OpenError::io("reading", dir))? {
        let path = entry.map_err(OpenError::io("reading", dir))?.path();
        if let Some(number) = tail::file_number(&path) {
            found.push((number, path));
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn damaged(file: &Path, offset: u64, problem: String) -> OpenError {
    OpenError::Damaged {
        file: file.to_owned(),
        offset,
        problem,
    }
}
