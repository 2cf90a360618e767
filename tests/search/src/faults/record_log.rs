//! Reads as much of a record log as the search needs to know what a fault has destroyed.
//!
//! `frame.rs` and `end.rs` in `crates/runtime/storage` describe the formats. The checksums of frames are ignored.

use quorate::protocol::storage::without_zeros_ahead;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The places of the fields in a frame's header.
const ID: Range<usize> = 8..16;
const LENGTH: Range<usize> = 20..24;
const ROUND: Range<usize> = 24..32;
const GROUP: Range<usize> = 40..48;
const HEADER_BYTES: usize = 52;

/// The group of the frames in which the log records the progress of all other groups.
const OWN_GROUP: u64 = u64::MAX;

/// The file that records the last durable write, and a table of all groups after it.
pub(super) const END: &str = "log-end";
const TABLE_OFFSET: usize = 20;

/// The number of bytes in which [`RecordLog::is_settled`] looks for later writes.
const SETTLED_BYTES: usize = 1 << 16;

pub(super) struct RecordLog {
    pub(super) dir: PathBuf,
    /// Empty if the log has no id yet.
    id: Vec<u8>,
}

fn number(bytes: &[u8]) -> u64 {
    (bytes.iter().rev()).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// Reads a segment up to the end of its last write.
pub(super) fn read_segment(path: &Path) -> Option<Vec<u8>> {
    let mut bytes = fs::read(path).ok()?;
    bytes.truncate(without_zeros_ahead(&bytes).len());
    Some(bytes)
}

impl RecordLog {
    pub(super) fn new(dir: PathBuf) -> Self {
        let file = fs::read(dir.join("log-id")).unwrap_or_default();
        let id = file.get(8..16).unwrap_or_default().to_vec();
        RecordLog { dir, id }
    }

    /// The headers of the frames in `bytes`, with their offsets.
    fn headers<'a>(&self, bytes: &'a [u8]) -> impl DoubleEndedIterator<Item = (usize, &'a [u8])> {
        let headers = bytes.windows(HEADER_BYTES).enumerate();
        headers.filter(|(_, header)| header[ID] == self.id)
    }

    /// The files with the frames, the oldest first, and their lengths with any zeros ahead.
    pub(super) fn segments(&self) -> Vec<(PathBuf, u64)> {
        let mut files = files(&self.dir.join("segments"));
        files.retain(|(path, _)| path.extension().is_some_and(|it| it == "raftlog"));
        files
    }

    /// The newest segment, and the end of its last write.
    pub(super) fn last_write(&self) -> Option<(PathBuf, u64)> {
        let (path, _) = self.segments().pop()?;
        let end = read_segment(&path)?.len() as u64;
        Some((path, end))
    }

    /// Whether the log has been written since [`RecordLog::last_write`] returned `earlier`. Reads only a few bytes.
    pub(super) fn has_grown(&self, earlier: Option<&(PathBuf, u64)>) -> bool {
        let newest = self.segments().pop().map(|(path, _)| path);
        let Some((path, end)) = earlier.filter(|(path, _)| Some(path) == newest.as_ref()) else {
            return newest.is_some();
        };
        let mut next = [0; 16];
        let read = File::open(path).and_then(|it| it.read_at(&mut next, *end));
        read.is_ok() && next != [0; 16]
    }

    /// The files beside the log, and their second copies.
    pub(super) fn small_files(&self) -> Vec<(PathBuf, u64)> {
        [files(&self.dir), files(&self.dir.join("copies"))].concat()
    }

    /// Whether `path` is one of the segments or small files.
    pub(super) fn owns(&self, path: &Path) -> bool {
        let folders = ["", "segments", "copies"].map(|name| self.dir.join(name));
        folders.iter().any(|it| path.parent() == Some(it))
    }

    /// The groups that have a frame in `range` of a segment. Returns `None` if damage there leaves no trace of them: the table
    /// describes only the writes up to `table_round`, so the group of a later frame is known only from its header.
    pub(super) fn groups_in(
        &self,
        segment: &[u8],
        range: Range<usize>,
        table_round: u64,
    ) -> Option<BTreeSet<u64>> {
        let end = segment.len().min(range.end + HEADER_BYTES - 1);
        let mut groups = BTreeSet::new();
        for (start, header) in self.headers(&segment[..end]).rev() {
            if start + number(&header[LENGTH]) as usize > range.start {
                let group = number(&header[GROUP]);
                let is_hidden = start + HEADER_BYTES > range.start || group == OWN_GROUP;
                if is_hidden && number(&header[ROUND]) > table_round {
                    return None;
                }
                groups.insert(group);
            }
            if start <= range.start {
                break;
            }
        }
        Some(groups)
    }

    /// Whether the bytes before `rest` are followed by a whole write that is durable, so that they cannot be taken for the last one.
    pub(super) fn is_settled(&self, rest: &[u8]) -> bool {
        let headers = self.headers(&rest[..rest.len().min(SETTLED_BYTES)]);
        let mut rounds = Vec::from_iter(headers.map(|(_, header)| &header[ROUND]));
        rounds.dedup();
        rounds.len() >= 3
    }

    /// The number of the last write that has left a frame; 0 if there is none.
    pub(super) fn last_round(&self) -> u64 {
        let last = self.segments().into_iter().rev().find_map(|(path, _)| {
            let bytes = read_segment(&path)?;
            let (_, header) = self.headers(&bytes).next_back()?;
            Some(number(&header[ROUND]))
        });
        last.unwrap_or(0)
    }

    /// The last write that the file `log-end` knows to be durable; 0 if that record is missing or damaged.
    pub(super) fn durable_round(&self) -> u64 {
        checked_round(&self.end(), 16)
    }

    /// The last write that the table in `log-end` describes; 0 if the table is missing or damaged.
    pub(super) fn table_round(&self) -> u64 {
        let file = self.end();
        let table = file.get(TABLE_OFFSET..).unwrap_or_default();
        let groups = table.get(16..20).map_or(0, number) as usize;
        checked_round(table, 24 + 72 * groups)
    }

    /// Reads the file `log-end`, and syncs it, so that no power failure changes it.
    fn end(&self) -> Vec<u8> {
        let path = self.dir.join(END);
        let synced = File::open(&path).and_then(|it| it.sync_all());
        synced.and_then(|()| fs::read(path)).unwrap_or_default()
    }
}

/// The round in a part of `log-end` whose checksum follows after `length` bytes; 0 if that checksum is wrong.
fn checked_round(part: &[u8], length: usize) -> u64 {
    match part.get(length..length + 4) {
        Some(sum) if *sum == crc32fast::hash(&part[..length]).to_le_bytes() => number(&part[8..16]),
        _ => 0,
    }
}

/// The files of `dir` with their lengths, by name. `reserve` is left out, because it has no data.
fn files(dir: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        let has_data = metadata.is_file() && entry.file_name() != "reserve";
        has_data.then(|| (entry.path(), metadata.len()))
    }));
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_hits_only_the_groups_of_the_frames_that_it_overlaps() {
        let log = RecordLog {
            dir: PathBuf::new(),
            id: b"12345678".to_vec(),
        };
        // Frames of 100 bytes begin at 0, 110 and 220, and belong to the writes 1 to 3.
        let segment = Vec::from_iter([(1, 1), (2, 4), (3, 2)].into_iter().flat_map(
            |(round, group)| {
                let mut frame = [0; 110];
                frame[ID].copy_from_slice(&log.id);
                (frame[LENGTH.start], frame[ROUND.start], frame[GROUP.start]) = (100, round, group);
                frame
            },
        ));
        let groups = |range, table| log.groups_in(&segment, range, table).map(Vec::from_iter);
        assert_eq!(groups(99..110, 3), Some(vec![1]));
        assert_eq!(groups(100..111, 3), Some(vec![4]));
        assert_eq!(groups(209..330, 3), Some(vec![2, 4]));
        assert_eq!(groups(100..110, 0), Some(vec![]));
        // Beyond the table, the group is known only while the header is intact.
        assert_eq!(groups(272..273, 2), Some(vec![2]));
        assert_eq!(groups(271..272, 2), None);
    }
}
