//! Damage in an open log: groups that wait for their repair, scrubbing, and reading around unreadable batches.
//!
//! The scrubber drops the files from the kernel's cache, and reads every batch that is not released. Damage elsewhere costs
//! nothing, and the next start removes it. If the engine cannot read a round, the log searches the files for its frames.

use crate::log::Shared;
use crate::salvage::{DAMAGED, OLD_SEGMENTS, Remainder, UNKNOWN};
use crate::{GroupId, ReadError, RecordLog, Refusal, frame, pieces, scan, survey};
use bytes::Bytes;
use quorate_machine::Piece;
use quorate_process::disk;
use raft_engine::internals::LogQueue;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The most batches that one step of scrubbing reads.
const SCRUBBED_BATCHES: u64 = 256;

/// The most bytes that a search in the files returns, to which its last batch may add.
const SEARCHED_BYTES: usize = 64 << 20;

/// The groups that have lost batches in a [salvage](RecordLog::open_or_salvage).
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    groups: BTreeSet<GroupId>,
    has_unknown: bool,
}

impl Waiting {
    pub(crate) fn read(dir: &Path) -> io::Result<Waiting> {
        let dir = dir.join(DAMAGED);
        Ok(Waiting {
            groups: pieces::groups(&dir)?,
            has_unknown: dir.join(UNKNOWN).exists(),
        })
    }
}

/// The position of a pass of [`RecordLog::scrub`].
#[derive(Debug, Default)]
pub struct Scrub {
    /// The groups that are left, each with its next batch and its last one; `None` before the first step.
    left: Option<Vec<(GroupId, u64, u64)>>,
}

/// The result of one step of scrubbing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Scrubbed {
    /// The bytes that were read.
    pub bytes: u64,
    /// A group whose batches are intact, although the engine's bytes around them are damaged.
    pub harmless: Option<GroupId>,
}

impl RecordLog {
    /// The directory in which the remains of damaged groups are kept. Others may keep files for the repair in it.
    pub fn damaged_dir(&self) -> PathBuf {
        self.shared().directory.path().join(DAMAGED)
    }

    /// The groups that have lost batches in a [salvage](RecordLog::open_or_salvage). They cannot be replayed until the caller
    /// has [discarded](RecordLog::discard) and appended their records again, and has called [`RecordLog::set_repaired`].
    pub fn damaged_groups(&self) -> Vec<GroupId> {
        Vec::from_iter(self.shared().waiting.lock().groups.iter().copied())
    }

    /// Whether `group` is among the [damaged groups](RecordLog::damaged_groups).
    pub fn is_damaged(&self, group: GroupId) -> bool {
        self.shared().waiting.lock().groups.contains(&group)
    }

    /// Whether a group without any batch may have lost some in a salvage.
    pub fn has_unknown_damage(&self) -> bool {
        self.shared().waiting.lock().has_unknown
    }

    fn may_be_damaged(&self, group: GroupId) -> bool {
        let progress = self.shared().queue.retention(|all| all.progress(group));
        self.has_unknown_damage() && progress.written == 0 && !self.is_damaged(group)
    }

    /// Counts `group` as damaged if [unknown damage](RecordLog::has_unknown_damage) may have taken all its batches.
    ///
    /// # Errors
    ///
    /// If that cannot be recorded.
    pub fn suspect(&self, group: GroupId) -> io::Result<()> {
        match self.may_be_damaged(group) {
            true => self.set_damaged(group),
            false => Ok(()),
        }
    }

    /// Durably counts `group` as damaged, with none of its batches left.
    ///
    /// # Errors
    ///
    /// If that cannot be recorded.
    pub fn set_damaged(&self, group: GroupId) -> io::Result<()> {
        pieces::write_gap(&self.damaged_dir(), group)?;
        self.shared().waiting.lock().groups.insert(group);
        Ok(())
    }

    /// Ends [`RecordLog::has_unknown_damage`], once all groups that exist have been [suspected](RecordLog::suspect).
    ///
    /// # Errors
    ///
    /// If that cannot be recorded.
    pub fn set_all_suspected(&self) -> io::Result<()> {
        if self.has_unknown_damage() {
            fs::remove_file(self.damaged_dir().join(UNKNOWN))?;
            self.shared().waiting.lock().has_unknown = false;
        }
        Ok(())
    }

    /// Durably takes `group` off the damaged groups. Its remains are deleted, or renamed to `keep`, a file in the same directory.
    ///
    /// # Errors
    ///
    /// If that cannot be recorded.
    pub fn set_repaired(&self, group: GroupId, keep: Option<&Path>) -> io::Result<()> {
        if !self.is_damaged(group) {
            return Ok(());
        }
        let remains = pieces::path(&self.damaged_dir(), group);
        match keep {
            Some(keep) => disk::rename(&remains, keep)?,
            None => disk::remove(&remains)?,
        }
        self.shared().waiting.lock().groups.remove(&group);
        Ok(())
    }

    /// Deletes the files that a salvage has replaced.
    ///
    /// # Errors
    ///
    /// If that fails.
    pub fn delete_damaged_files(&self) -> io::Result<()> {
        pieces::remove_dir(&self.shared().directory.path().join(OLD_SEGMENTS))
    }

    /// Passes everything that is left of `group` to `each`, in order, whether or not the group is damaged.
    ///
    /// # Errors
    ///
    /// If `each` fails, the files cannot be opened, or batches are released meanwhile.
    pub fn pieces(
        &self,
        group: GroupId,
        each: &mut dyn FnMut(Piece<Bytes>) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.claim(group);
        let remains = pieces::read(&self.damaged_dir(), group)?;
        // The file is opened first, so that it is not deleted by a repair that ends now.
        let mut remains = remains.peekable();
        if remains.peek().is_some() {
            return remains.try_for_each(each);
        }
        if self.may_be_damaged(group) {
            return each(Piece::Gap);
        }
        let queue = &self.shared().queue;
        let (progress, outline) = queue.retention(|all| (all.progress(group), all.outline(group)));
        let (last, end) = (progress.released, progress.written + 1);
        let mut rest = Remainder { last, outline };
        while rest.last + 1 < end {
            let (found, to) = self.read_around(group, rest.last + 1, end)?;
            for (batch, frame) in found {
                rest.add(batch, self.records(group, batch, frame)?, each)?;
            }
            rest.skip_to(to - 1, each)?;
        }
        Ok(())
    }

    /// The frames of the batches from `from` on that are intact, and the end of the range that was read, which is at most `to`.
    /// A group with a lost batch [holds back](RecordLog::held_back_bytes) the whole log from then on.
    pub(crate) fn read_around(
        &self,
        group: GroupId,
        from: u64,
        to: u64,
    ) -> Result<(Vec<(u64, Bytes)>, u64), ReadError> {
        let problem = match self.fetch(group, from, to) {
            Ok(frames) => {
                let to = from + frames.len() as u64;
                return Ok(((from..).zip(frames).collect(), to));
            }
            Err(problem) => problem,
        };
        let failed = |problem| ReadError::Damaged {
            group,
            batch: from,
            problem,
        };
        let queue = &self.shared().queue;
        let is_needed = || {
            let progress = queue.retention(|all| all.progress(group));
            progress.released < from && from <= progress.written
        };
        if !is_needed() {
            return Err(failed(problem));
        }
        let to = to.min(queue.retention(|all| all.progress(group)).written + 1);
        let searched = search(self.shared(), group, from, to);
        let (found, to) = searched.map_err(|error| failed(error.to_string()))?;
        if !is_needed() {
            return Err(failed(problem));
        }
        let is_found = |batch: &u64| found.binary_search_by_key(batch, |(at, _)| *at).is_ok();
        if let Some(lost) = (from..to).rev().find(|batch| !is_found(batch)) {
            queue.retention(|all| all.set_unreadable(group, lost));
        }
        Ok((found, to))
    }

    /// The groups that need a batch which could not be read since the log was opened, each with the last such batch. A group
    /// heals by appending its state again and releasing the older batches.
    pub fn unreadable(&self) -> Vec<(GroupId, u64)> {
        self.shared().queue.retention(|all| all.unreadable())
    }

    /// Reads the next few needed batches from the disk, so that lost ones become [unreadable](RecordLog::unreadable).
    /// Returns `None` at the end of the pass. Blocks on the disk.
    pub fn scrub(&self, pass: &mut Scrub) -> Option<Scrubbed> {
        let queue = &self.shared().queue;
        let progress = |group| queue.retention(|all| all.progress(group));
        let left = pass.left.get_or_insert_with(|| {
            drop_cache(self.shared());
            find_deleted_files(self.shared());
            let groups = self.groups().into_iter();
            Vec::from_iter(groups.map(|group| (group, 0, progress(group).written)))
        });
        let (group, next, last) = left.pop()?;
        let from = next.max(progress(group).released + 1);
        let mut to = (last + 1).min(from + SCRUBBED_BATCHES);
        let mut step = Scrubbed::default();
        if from >= to {
            return Some(step);
        }
        if let Ok(frames) = self.fetch(group, from, to) {
            step.bytes = frames.iter().map(|frame| frame.len() as u64).sum();
            to = from + frames.len() as u64;
        } else if let Ok((found, end)) = self.read_around(group, from, to) {
            step.bytes = self.retained_bytes();
            step.harmless = Some(group).filter(|_| found.len() as u64 == end - from);
            to = end;
        }
        left.push((group, to, last));
        Some(step)
    }
}

/// Counts the batches of deleted files as unreadable. The engine still reads and writes such files through its descriptors.
fn find_deleted_files(shared: &Shared) {
    let (_, last) = shared.engine.file_span(LogQueue::Append);
    // A test may delete its whole directory without stopping the node, and a new file could not be created then.
    let Ok(files) = scan::segments(&shared.directory.segments()) else {
        return;
    };
    let (first, _) = shared.engine.file_span(LogQueue::Append);
    for number in (first..=last).filter(|number| files.iter().all(|file| file.0 != *number)) {
        shared
            .queue
            .retention(|all| all.set_deleted(number, number == last));
    }
}

/// Makes the kernel read the files from the disk again. Its cache would hide damage.
fn drop_cache(shared: &Shared) {
    #[cfg(target_os = "linux")]
    for (_, path) in scan::segments(&shared.directory.segments()).unwrap_or_default() {
        if let Ok(file) = File::open(path) {
            // This is only advice.
            let _ = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
        }
    }
}

/// Searches the files for the intact frames of `group` from `from` to before `to`, and returns the end of the searched range.
fn search(
    shared: &Shared,
    group: GroupId,
    from: u64,
    to: u64,
) -> io::Result<(Vec<(u64, Bytes)>, u64)> {
    let files = scan::segments(&shared.directory.segments()).map_err(io::Error::other)?;
    let (mut found, mut bytes, mut next) = (Vec::new(), 0, from);
    for (_, path) in files {
        let file = match survey::read_leniently(&path) {
            // The file was no longer needed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        for frame in survey::frames(&file, shared.id).filter(|frame| frame.is_intact) {
            let frame::Header {
                batch, group: of, ..
            } = frame.header;
            if of != group.0 || batch < next {
                continue;
            }
            if batch >= to || bytes >= SEARCHED_BYTES {
                return Ok((found, to.min(batch)));
            }
            (bytes, next) = (bytes + frame.place.len(), batch + 1);
            found.push((batch, Bytes::copy_from_slice(&file[frame.place])));
        }
    }
    Ok((found, to))
}
