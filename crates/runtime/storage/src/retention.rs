//! Retention: the parts of the log that are still needed.
//!
//! A group's batches are numbered, and it releases them from the front. A file can go when every batch
//! in it is released, and only from the front as well: so rounds are contiguous in what is left, and
//! [`scan`](crate::scan) notices whatever else is missing.
//!
//! The engine's own purge is not used, because it moves live batches out of old files to free them. A batch lives as
//! long as a trace is open, here, and a file dies soon after its youngest batch: copying would write most of the log
//! twice. The price is that one group that never releases keeps every file since its first batch: so the owner of a
//! group periodically checks [how much it holds back](Retention::held_back), and a group without an owner is
//! [moved](crate::unused).
//!
//! # On the disk
//!
//! Releases become *marks*, written into the log's own group with the next round, whenever that is: a release asks for
//! no write of its own. A mark lost in a crash is one that the caller has to make again. Before files are deleted, one
//! more round says what is no longer needed, and of which groups how many batches there were; deleting begins when that
//! is synced.
//!
//! ```text
//! offset  bytes  the last record of a frame of the log's own group; all numbers little-endian
//!      0      8  the floor: the first round that is needed
//!      8     24  for each mark: group, last batch released, last batch written
//! ```
//!
//! Each record before it has 8 bytes: a marked group that [awaits](crate::unrepaired) its repair, or [`UNKNOWN_GROUPS`].

use crate::GroupId;
use crate::end::{Entry, Table};
use crate::unrepaired::UNKNOWN_GROUPS;
use bytes::Bytes;
use quorate_machine::Outline;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};

const FLOOR_BYTES: usize = 8;
const MARK_BYTES: usize = 24;

/// How far a group has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last batch that was queued.
    queued: u64,
    /// The last batch that is durable.
    pub(crate) written: u64,
    /// The last batch that is not needed any more; never beyond `written`.
    pub(crate) released: u64,
}

impl Progress {
    /// Of a group that has written and released the batches up to `batch`.
    pub(crate) fn released(batch: u64) -> Progress {
        Progress {
            queued: batch,
            written: batch,
            released: batch,
        }
    }

    /// Of a group whose last batch in the files is `batch`, and of which the marks say `marked`.
    pub(crate) fn found(batch: u64, marked: Progress) -> Progress {
        let written = batch.max(marked.written);
        Progress {
            queued: written,
            written,
            released: marked.released,
        }
    }
}

/// The progress of the other groups, as recorded in the log's own group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// No round before this one is needed.
    pub(crate) floor: u64,
    pub(crate) groups: Vec<(u64, Progress)>,
    /// Those of `groups` and [`UNKNOWN_GROUPS`] that await their repair.
    awaiting: Vec<GroupId>,
}

impl Marks {
    /// The records of a frame.
    pub(crate) fn encode(&self) -> Vec<Bytes> {
        let mut out = Vec::with_capacity(FLOOR_BYTES + self.groups.len() * MARK_BYTES);
        out.extend_from_slice(&self.floor.to_le_bytes());
        for (group, progress) in &self.groups {
            out.extend_from_slice(&group.to_le_bytes());
            out.extend_from_slice(&progress.released.to_le_bytes());
            out.extend_from_slice(&progress.written.to_le_bytes());
        }
        let record = |group: &GroupId| Bytes::copy_from_slice(&group.0.to_le_bytes());
        self.awaiting
            .iter()
            .map(record)
            .chain([out.into()])
            .collect()
    }

    /// `None` if the records are no marks.
    pub(crate) fn decode(records: &[Bytes]) -> Option<Marks> {
        let (bytes, awaiting) = records.split_last()?;
        let group = |record: &Bytes| Some(GroupId(u64::from_le_bytes(record[..].try_into().ok()?)));
        let (floor, groups) = bytes.split_first_chunk::<FLOOR_BYTES>()?;
        let (groups, []) = groups.as_chunks::<MARK_BYTES>() else {
            return None;
        };
        let groups = groups.iter().map(|mark| {
            let (numbers, _) = mark.as_chunks::<8>();
            let number = |at: usize| u64::from_le_bytes(numbers[at]);
            let progress = Progress {
                queued: number(2),
                written: number(2),
                released: number(1),
            };
            (number(0), progress)
        });
        Some(Marks {
            floor: u64::from_le_bytes(*floor),
            groups: groups.collect(),
            awaiting: awaiting.iter().map(group).collect::<Option<_>>()?,
        })
    }

    /// Applies these marks to the groups that were `awaiting` their repair before them.
    pub(crate) fn update(&self, awaiting: &mut BTreeSet<GroupId>) {
        awaiting.remove(&UNKNOWN_GROUPS);
        for (group, _) in &self.groups {
            awaiting.remove(&GroupId(*group));
        }
        awaiting.extend(&self.awaiting);
    }
}

/// One of the engine's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    pub(crate) first_round: u64,
    pub(crate) bytes: u64,
    /// The last batch here of each group that has not released it.
    pub(crate) needed: HashMap<u64, u64>,
}

/// The groups' progress, and which files hold what they need.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    groups: HashMap<u64, Progress>,
    /// Those with needed batches, and the one that is written to; oldest first.
    segments: VecDeque<Segment>,
    /// The file that the latest deletion has ended. No later file is in `segments` until the next round.
    ended_file: Option<u64>,
    /// Bytes of the files before `segments`, which are yet to be deleted.
    dead_bytes: u64,
    /// Deleting is put off until it frees this much: it ends the file that is written to.
    worthwhile_bytes: u64,
    floor: u64,
    /// The groups that the next marks must name. [`UNKNOWN_GROUPS`] requests marks even without a group.
    changed: BTreeSet<u64>,
    /// The groups that [await](crate::unrepaired) their repair.
    awaiting: BTreeSet<GroupId>,
    /// The groups that have an owner, see [`unused`](crate::unused).
    used: HashSet<u64>,
    /// The latest outline of each group, with the batch that it follows.
    outlines: HashMap<u64, (u64, Outline)>,
    /// The last batch of each group that could not be read, until it is released.
    unreadable: BTreeMap<u64, u64>,
    /// Whether an unreadable batch was released and no mark says so yet, the active file is detached, or the owner has asked.
    needs_new_file: bool,
}

impl Retention {
    /// Of a log as it was found.
    pub(crate) fn new(
        groups: HashMap<u64, Progress>,
        segments: Vec<Segment>,
        floor: u64,
        worthwhile_bytes: u64,
    ) -> Retention {
        let mut retention = Retention {
            groups,
            segments: segments.into(),
            worthwhile_bytes,
            floor,
            ..Retention::default()
        };
        retention.retire();
        retention
    }

    pub(crate) fn progress(&self, group: GroupId) -> Progress {
        self.groups.get(&group.0).copied().unwrap_or_default()
    }

    /// The number of the group's next batch.
    pub(crate) fn queue(&mut self, group: GroupId) -> u64 {
        let progress = self.groups.entry(group.0).or_default();
        progress.queued += 1;
        progress.queued
    }

    /// A round that ends in `segment` is durable.
    pub(crate) fn written(
        &mut self,
        segment: u64,
        round: u64,
        bytes: u64,
        batches: impl Iterator<Item = (GroupId, u64)>,
    ) {
        if self
            .segments
            .back()
            .is_none_or(|last| last.number < segment)
        {
            self.segments.push_back(Segment {
                number: segment,
                first_round: round,
                ..Segment::default()
            });
        }
        if let Some(last) = self.segments.back_mut() {
            last.bytes += bytes;
            for (group, batch) in batches {
                last.needed.insert(group.0, batch);
                self.groups.entry(group.0).or_default().written = batch;
            }
        }
        self.retire();
    }

    /// The group needs its batches only after `up_to`; those that are not durable stay all the same.
    pub(crate) fn release(&mut self, group: GroupId, up_to: u64) {
        let Some(progress) = self.groups.get_mut(&group.0) else {
            return;
        };
        let up_to = up_to.min(progress.written);
        if up_to <= progress.released {
            return;
        }
        progress.released = up_to;
        self.changed.insert(group.0);
        if self
            .unreadable
            .get(&group.0)
            .is_some_and(|batch| *batch <= up_to)
        {
            self.unreadable.remove(&group.0);
            self.needs_new_file = true;
        }
        let Some(oldest) = self.segments.front_mut() else {
            return;
        };
        if oldest
            .needed
            .get(&group.0)
            .is_some_and(|last| *last <= up_to)
        {
            oldest.needed.remove(&group.0);
            self.retire();
        }
    }

    /// Takes from the front the files that nobody needs, except for the last.
    fn retire(&mut self) {
        while let Some(oldest) = self.segments.front_mut() {
            let groups = &self.groups;
            let released = |group: &u64| groups.get(group).map_or(0, |progress| progress.released);
            oldest.needed.retain(|group, last| *last > released(group));
            if !oldest.needed.is_empty() || self.segments.len() == 1 {
                return;
            }
            self.dead_bytes += self.segments.pop_front().map_or(0, |file| file.bytes);
        }
    }

    /// Whether all marks should be written and files deleted: enough is dead, or damage calls for it.
    pub(crate) fn is_due(&self) -> bool {
        self.dead_bytes > self.worthwhile_bytes || self.needs_new_file
    }

    /// Takes the changes that no mark on the disk has yet, for the next round.
    pub(crate) fn take_changes(&mut self) -> Option<Marks> {
        if self.changed.is_empty() {
            return None;
        }
        let changed = std::mem::take(&mut self.changed);
        let groups = changed.into_iter();
        let groups = groups.filter_map(|group| Some((group, *self.groups.get(&group)?)));
        Some(self.marks(groups.collect()))
    }

    fn marks(&self, groups: Vec<(u64, Progress)>) -> Marks {
        let named = groups.iter().map(|(group, _)| GroupId(*group));
        let named = named.chain([UNKNOWN_GROUPS]);
        Marks {
            floor: self.floor,
            awaiting: named.filter(|group| self.is_awaiting(*group)).collect(),
            groups,
        }
    }

    /// All there is to know, to be written in `round` before files are deleted.
    pub(crate) fn take_all(&mut self, round: u64) -> Marks {
        self.changed.clear();
        self.needs_new_file = false;
        // The file that is written to may be needed by nobody, and is deleted if the round takes a new
        // one.
        let needed = self.segments.iter().find(|file| !file.needed.is_empty());
        self.floor = needed.map_or(round, |file| file.first_round);
        self.marks(self.groups.iter().map(|(g, p)| (*g, *p)).collect())
    }

    /// Files with smaller numbers than `first` are gone.
    pub(crate) fn deleted(&mut self, first: u64) {
        self.segments.retain(|file| file.number >= first);
        self.ended_file = self.segments.back().map(|file| file.number);
        self.dead_bytes = 0;
    }

    /// Makes the next round have marks, which name every group.
    pub(crate) fn mark_all(&mut self) {
        self.changed.extend(self.groups.keys());
        self.changed.insert(UNKNOWN_GROUPS.0);
    }

    /// Sets whether `group` awaits its repair. The next marks record that.
    pub(crate) fn set_awaiting(&mut self, group: GroupId, is_awaiting: bool) {
        if group != UNKNOWN_GROUPS {
            self.groups.entry(group.0).or_default();
        }
        self.changed.insert(group.0);
        match is_awaiting {
            true => self.awaiting.insert(group),
            false => self.awaiting.remove(&group),
        };
    }

    pub(crate) fn is_awaiting(&self, group: GroupId) -> bool {
        self.awaiting.contains(&group)
    }

    pub(crate) fn awaiting(&self) -> BTreeSet<GroupId> {
        self.awaiting.clone()
    }

    pub(crate) fn set_outline(&mut self, group: GroupId, batch: u64, outline: Outline) {
        self.outlines.insert(group.0, (batch, outline));
    }

    /// The group's latest outline, with the batch that it follows, unless that batch is released.
    pub(crate) fn outline(&self, group: GroupId) -> Option<(u64, Outline)> {
        let Progress {
            released, written, ..
        } = self.progress(group);
        let outline = self.outlines.get(&group.0).copied();
        outline.filter(|(batch, _)| released < *batch && *batch <= written)
    }

    /// The state of all groups after `round`, which is the latest one.
    pub(crate) fn table(&self, round: u64) -> Table {
        let groups = self.groups.iter().map(|(group, progress)| {
            let entry = Entry {
                released: progress.released,
                written: progress.written,
                outline: self.outline(GroupId(*group)),
            };
            (*group, entry)
        });
        Table {
            round,
            groups: groups.collect(),
            awaiting: Some(self.awaiting()),
        }
    }

    pub(crate) fn set_unreadable(&mut self, group: GroupId, batch: u64) {
        if batch > self.progress(group).released {
            let last = self.unreadable.entry(group.0).or_default();
            *last = batch.max(*last);
        }
    }

    /// Records that another program has deleted or replaced the file `number`.
    pub(crate) fn set_detached(&mut self, number: u64) {
        let file = self.segments.iter().find(|file| file.number == number);
        for (group, last) in file.map(|file| file.needed.clone()).unwrap_or_default() {
            self.set_unreadable(GroupId(group), last);
        }
    }

    /// Makes the writer continue in a new file.
    pub(crate) fn end_file(&mut self) {
        self.needs_new_file = true;
    }

    /// Has files deleted however little that frees. No file is ended while an older one is needed, so a stuck group adds none.
    pub(crate) fn delete_early(&mut self) {
        let is_only_file = self.segments.len() == 1 && self.bytes() > 0;
        self.needs_new_file |= self.dead_bytes > 0 || is_only_file;
    }

    pub(crate) fn unreadable(&self) -> Vec<(GroupId, u64)> {
        let groups = self.unreadable.iter();
        Vec::from_iter(groups.map(|(group, batch)| (GroupId(*group), *batch)))
    }

    /// Bytes in the files after the one with the first batch that the group needs; the maximum if it needs an unreadable one.
    /// That first file counts too if it is sealed and has more than `sparse_bytes`.
    pub(crate) fn held_back(&self, group: GroupId, sparse_bytes: u64) -> u64 {
        if self.unreadable.contains_key(&group.0) {
            return u64::MAX;
        }
        let mut files = self.files_from(group);
        let first = files.next().filter(|file| file.bytes > sparse_bytes);
        let first = first.filter(|file| self.is_sealed(file));
        first.into_iter().chain(files).map(|file| file.bytes).sum()
    }

    fn is_sealed(&self, file: &Segment) -> bool {
        let is_followed = (self.segments.back()).is_some_and(|last| file.number < last.number);
        is_followed || self.ended_file == Some(file.number)
    }

    /// Bytes in the files before the one with the first batch that the group needs.
    pub(crate) fn bytes_before(&self, group: GroupId) -> u64 {
        self.bytes() - self.files_from(group).map(|file| file.bytes).sum::<u64>()
    }

    /// The file with the first batch that the group needs, and all later ones.
    fn files_from(&self, group: GroupId) -> impl Iterator<Item = &Segment> {
        let released = self.progress(group).released;
        self.segments.iter().skip_while(move |file| {
            let last = file.needed.get(&group.0);
            last.is_none_or(|last| *last <= released)
        })
    }

    /// The groups that hold back at least `bytes` after their first files, each with that amount.
    pub(crate) fn holding_back(&self, bytes: u64) -> Vec<(GroupId, u64)> {
        let mut after: u64 = self.segments.iter().map(|file| file.bytes).sum();
        let unreadable = self.unreadable.keys();
        let mut found = BTreeMap::from_iter(unreadable.map(|group| (GroupId(*group), u64::MAX)));
        for file in &self.segments {
            after -= file.bytes;
            if after < bytes {
                break;
            }
            for (group, last) in &file.needed {
                if *last > self.progress(GroupId(*group)).released {
                    found.entry(GroupId(*group)).or_insert(after);
                }
            }
        }
        found.into_iter().collect()
    }

    /// The groups that have durable batches which are not released, in ascending order.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let needed = self
            .groups
            .iter()
            .filter(|(_, of)| of.written > of.released);
        let mut groups: Vec<_> = needed.map(|(group, _)| GroupId(*group)).collect();
        groups.sort_unstable();
        groups
    }

    /// Sets whether the group has an owner, and returns whether it had one.
    pub(crate) fn set_used(&mut self, group: GroupId, is_used: bool) -> bool {
        match is_used {
            true => !self.used.insert(group.0),
            false => self.used.remove(&group.0),
        }
    }

    /// The progress of a group that has neither an owner nor a batch in the queue.
    pub(crate) fn unused(&self, group: GroupId) -> Option<Progress> {
        let progress = self.progress(group);
        (!self.used.contains(&group.0) && progress.queued == progress.written).then_some(progress)
    }

    /// Bytes of batches that are on the disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.dead_bytes + self.segments.iter().map(|file| file.bytes).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: GroupId = GroupId(1);
    const B: GroupId = GroupId(2);

    /// Three files: A's batch 1 and B's 1, A's 2, A's 3.
    fn three_files() -> Retention {
        let mut retention = Retention::new(HashMap::new(), vec![], 1, 99);
        for (file, group) in [(1, A), (1, B), (2, A), (3, A)] {
            let batch = retention.queue(group);
            let round = file * 10 + batch;
            retention.written(file, round, 100, std::iter::once((group, batch)));
        }
        retention
    }

    #[test]
    fn a_file_goes_when_all_groups_have_released_it() {
        let mut retention = three_files();
        retention.release(A, 2);
        assert!(!retention.is_due());
        retention.release(B, 1);
        assert!(retention.is_due());
        assert_eq!(retention.bytes(), 400);
        assert_eq!(retention.take_all(50).floor, 33);
        retention.deleted(3);
        assert!(!retention.is_due());
        assert_eq!(retention.bytes(), 100);
    }

    #[test]
    fn a_group_holds_back_the_files_after_its_first_needed_batch() {
        let mut retention = three_files();
        let held = |retention: &Retention| [A, B].map(|group| retention.held_back(group, u64::MAX));
        // The first file has 200 bytes, which both need.
        assert_eq!(held(&retention), [200, 200]);
        retention.release(A, 2);
        assert_eq!(held(&retention), [0, 200]);
        retention.release(B, 1);
        assert_eq!(held(&retention), [0, 0]);
        assert_eq!(retention.held_back(GroupId(77), 0), 0);
    }

    #[test]
    fn what_is_not_durable_is_not_released() {
        let mut retention = three_files();
        assert_eq!(retention.queue(B), 2);
        retention.release(B, 2);
        assert_eq!(retention.progress(B).released, 1);
        retention.release(GroupId(77), 5);
        assert_eq!(retention.progress(GroupId(77)), Progress::default());
    }

    #[test]
    fn the_last_file_stays_and_the_floor_is_the_next_round_when_nothing_is_needed() {
        let mut retention = three_files();
        retention.release(B, 9);
        retention.release(A, 9);
        assert!(retention.is_due());
        assert_eq!(retention.segments.len(), 1);
        assert_eq!(retention.take_all(50).floor, 50);
    }

    #[test]
    fn marks_are_told_once_and_survive_their_encoding() {
        let mut retention = three_files();
        assert_eq!(retention.take_changes(), None);
        retention.release(A, 2);
        let marks = retention.take_changes().unwrap();
        assert_eq!(marks.groups.len(), 1);
        assert_eq!(Marks::decode(&marks.encode()).as_ref(), Some(&marks));
        assert_eq!(retention.take_changes(), None);
        assert_eq!(Marks::decode(&[marks.encode()[0].slice(..20)]), None);
    }

    #[test]
    fn earlier_releases_can_read_each_record_of_marks_with_awaiting_groups() {
        let mut retention = three_files();
        retention.set_awaiting(B, true);
        retention.set_awaiting(UNKNOWN_GROUPS, true);
        let marks = retention.take_changes().unwrap();
        let records = marks.encode();
        assert_eq!(Marks::decode(&records).as_ref(), Some(&marks));
        // Those releases decode the records one by one, and keep the last floor.
        let each = Vec::from_iter(records.chunks(1).map(|it| Marks::decode(it).unwrap()));
        let groups = Vec::from_iter(each.iter().map(|marks| marks.groups.len()));
        assert_eq!((groups, each[2].floor), (vec![0, 0, 1], marks.floor));
    }
}
