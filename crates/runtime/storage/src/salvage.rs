//! Opening a damaged log: its intact batches are copied into a new one.
//!
//! The engine cannot read past damage, so the files are replaced. A group that has lost nothing keeps its batches and their
//! numbers. A group with a gap gets a [file of pieces](crate::pieces) instead, and cannot be replayed until it is
//! [repaired](crate::unrepaired).
//!
//! If the new log is damaged too, a start salvages it again, and fails after three attempts.
//!
//! ```text
//! DIR/salvage.new/        the new log and the files of pieces, while they are written
//! DIR/segments.new/       the new log's files, once they are complete
//! DIR/salvage/            the rest, once everything is durable; every start then completes the replacement
//! DIR/segments.damaged/   the damaged files, until the caller deletes them
//! DIR/damaged/GROUP       the pieces of a group that waits for its repair
//! ```

use crate::directory::Directory;
use crate::end::{self, Table};
use crate::listing::Files;
use crate::log::Seed;
use crate::retention::Progress;
use crate::survey::{self, Survey};
use crate::unrepaired::{self, UNKNOWN_GROUPS};
use crate::{Disk, GroupId, OpenError, Options, RecordLog, pieces, scan};
use bytes::Bytes;
use quorate_machine::Piece;
use quorate_process::disk;
use std::error::Error;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};

pub(crate) const DAMAGED: &str = "damaged";
const SALVAGE: &str = "salvage";
const SEGMENTS: &str = "segments";
const NEW_SEGMENTS: &str = "segments.new";
pub(crate) const OLD_SEGMENTS: &str = "segments.damaged";

/// The new log may be damaged too, by the same disk. One start salvages at most this often.
const SALVAGES_MAX: u32 = 3;

impl RecordLog {
    /// Like [`RecordLog::open`], but a damaged log is salvaged, and the damage is returned beside it. The groups that have
    /// lost batches are then [damaged](RecordLog::damaged_groups). Salvaging needs free space for a copy of the needed batches.
    ///
    /// # Errors
    ///
    /// As [`RecordLog::open`]. The log is still refused if its id or all its files are missing, or if it is damaged
    /// again after each of three salvages.
    pub fn open_or_salvage(
        dir: &Path,
        options: Options,
        disk: Disk,
    ) -> Result<(RecordLog, Option<OpenError>), OpenError> {
        let (mut first, mut salvages) = (None, 0);
        loop {
            let damage = match RecordLog::open(dir, options.clone(), disk.clone()) {
                Ok(log) => return Ok((log, first)),
                Err(error) if salvages == SALVAGES_MAX => return Err(error),
                Err(error @ OpenError::Damaged { .. }) => error,
                Err(error) if is_bad_sector(&error) => error,
                Err(error) => return Err(error),
            };
            if !salvage(dir, &options)? {
                return Err(damage);
            }
            first.get_or_insert(damage);
            salvages += 1;
        }
    }
}

/// Prepares a new log, which the next opening puts in the place of the damaged one. Returns false if nothing is left to copy.
fn salvage(dir: &Path, options: &Options) -> Result<bool, OpenError> {
    let directory = Directory::lock(dir)?;
    let files = scan::segments(&directory.segments())?;
    let Some(id) = directory.id()?.filter(|_| !files.is_empty()) else {
        return Ok(false);
    };
    let (durable, table) = (end::read(&directory, id)?, Table::read(&directory, id));
    let new = dir.join(SALVAGE).with_extension("new");
    let mut files = Files::new(files, id);
    let salvaged = survey::survey(&mut files, durable, &table)
        .and_then(|survey| copy(dir, &new, &mut files, survey, table, options))
        .and_then(|()| disk::rename(&new, &dir.join(SALVAGE)));
    if let Err(error) = salvaged {
        // The next attempt deletes what is left.
        let _ = pieces::remove_dir(&new);
        let error = match is_full(&error) {
            true => {
                let advice =
                    "Free twice as much space as the folder `segments` takes, and start again";
                io::Error::new(io::ErrorKind::StorageFull, format!("{error}. {advice}"))
            }
            false => error,
        };
        return Err(OpenError::io("salvaging the damaged log in", dir)(error));
    }
    Ok(true)
}

/// Whether a full disk is among the causes of `error`.
fn is_full(error: &(dyn Error + 'static)) -> bool {
    let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    let shared = error.downcast_ref::<Arc<io::Error>>().map(Arc::as_ref);
    let kind = error.downcast_ref().or(shared).map(io::Error::kind);
    kind.is_some_and(|kind| full.contains(&kind)) || error.source().is_some_and(is_full)
}

fn is_bad_sector(error: &OpenError) -> bool {
    matches!(error, OpenError::Io { action: "reading", source, .. } if survey::is_unreadable(source))
}

/// Writes a log and the files of pieces into the directory `new`, durably.
fn copy(
    dir: &Path,
    new: &Path,
    files: &mut Files,
    survey: Survey,
    table: Table,
    options: &Options,
) -> io::Result<()> {
    pieces::remove_dir(new)?;
    let mut seed = Seed {
        id: files.id,
        // The logs have the same id, so only the rounds tell the files of the damaged one from those of the new one.
        first_round: survey.unused_round,
        groups: Default::default(),
        outlines: Default::default(),
        awaiting: &survey.awaiting | &unrepaired::with_files(dir)?,
    };
    seed.awaiting
        .extend(survey.has_unknown_groups.then_some(UNKNOWN_GROUPS));
    let (mut intact, mut damaged) = (Vec::new(), Vec::new());
    for (&number, group) in &survey.groups {
        let outline = table.groups.get(&number).and_then(|entry| entry.outline);
        let outline = outline.filter(|(batch, _)| *batch > group.released);
        // The batches of such a group are from a repair that was interrupted.
        let is_awaiting = seed.awaiting.contains(&GroupId(number));
        let mut released = group.written;
        if !is_awaiting && group.has_gaps() {
            let last = group.released;
            damaged.push((GroupId(number), group, Remainder { last, outline }));
            seed.awaiting.insert(GroupId(number));
        } else if !is_awaiting {
            released = group.released;
            intact.push((GroupId(number), group));
            seed.outlines.extend(outline.map(|it| (number, it)));
        }
        seed.groups.insert(number, Progress::released(released));
    }
    let options = Options {
        spare_bytes: 0,
        on_failure: Arc::new(drop),
        ..options.clone()
    };
    let log = RecordLog::open_seeded(new, options, Disk::real(), Some(seed));
    let log = log.map_err(io::Error::other)?;
    let mut out = pieces::Writer::create(&new.join(DAMAGED))?;
    for (id, group) in intact {
        for (batch, place) in group.needed() {
            let appended = append(&log, id, files.records(place)?)?;
            debug_assert_eq!(appended, batch);
        }
    }
    for (id, group, mut rest) in damaged {
        let mut push = |piece| out.push(id, &piece);
        for (batch, place) in group.needed() {
            rest.add(batch, files.records(place)?, &mut push)?;
        }
        rest.skip_to(group.written, &mut push)?;
        if group.is_open {
            push(Piece::Gap)?;
        }
    }
    out.finish(true)?;
    log.close().map_err(io::Error::other)?;
    pieces::remove_dir(&dir.join(NEW_SEGMENTS))?;
    disk::rename(&new.join(SEGMENTS), &dir.join(NEW_SEGMENTS))?;
    disk::sync_dir(new)
}

/// Appends a batch and returns its number. Waits for the disk if much is queued.
fn append(log: &RecordLog, group: GroupId, records: Vec<Bytes>) -> io::Result<u64> {
    if !log.is_congested() {
        let queued = log.append_lazily(group, records, Box::new(|| ()));
        return queued.map_err(io::Error::other);
    }
    let (done, durable) = mpsc::channel::<()>();
    let batch = log.append(group, records, Box::new(move || drop(done)));
    // A failure of the disk is reported when the log is closed.
    let _ = durable.recv();
    batch.map_err(io::Error::other)
}

/// Turns the intact batches of a group into pieces, with gaps between them and the outline in its place.
pub(crate) struct Remainder {
    /// The last batch that has been passed.
    pub(crate) last: u64,
    pub(crate) outline: Option<(u64, quorate_machine::Outline)>,
}

impl Remainder {
    pub(crate) fn add<E>(
        &mut self,
        batch: u64,
        records: Vec<Bytes>,
        push: &mut dyn FnMut(Piece<Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.skip_to(batch - 1, push)?;
        records
            .into_iter()
            .map(Piece::Record)
            .try_for_each(&mut *push)?;
        self.last = batch;
        self.skip_to(batch, push)
    }

    /// Passes all batches up to `batch`; those that were not added are lost.
    pub(crate) fn skip_to<E>(
        &mut self,
        batch: u64,
        push: &mut dyn FnMut(Piece<Bytes>) -> Result<(), E>,
    ) -> Result<(), E> {
        if let Some((at, outline)) = self.outline.take_if(|(at, _)| *at <= batch) {
            self.skip_to(at, push)?;
            push(Piece::Outline(outline))?;
        }
        if self.last < batch {
            self.last = batch;
            push(Piece::Gap)?;
        }
        Ok(())
    }
}

/// Replaces the log in `dir` by the salvaged one, if there is one. A crash at any point leaves the rest to the next call. Nothing
/// is renamed between directories here, because not every file system makes that atomic.
pub(crate) fn complete(dir: &Path) -> io::Result<()> {
    let (new, damaged) = (dir.join(SALVAGE), dir.join(DAMAGED));
    if !new.exists() {
        return Ok(());
    }
    // The process that has renamed the directory may have been killed before its sync.
    disk::sync_dir(dir)?;
    if dir.join(NEW_SEGMENTS).exists() {
        fs::create_dir_all(&damaged)?;
        for entry in fs::read_dir(new.join(DAMAGED))? {
            let (entry, partial) = (entry?, damaged.join("partial"));
            io::copy(
                &mut fs::File::open(entry.path())?,
                &mut disk::create_private_file(&partial)?,
            )?;
            fs::File::open(&partial)?.sync_all()?;
            disk::rename(&partial, &damaged.join(entry.file_name()))?;
        }
        let end = fs::read(new.join(end::FILE)).unwrap_or_default();
        disk::replace(&dir.join(end::FILE), &end)?;
        if dir.join(SEGMENTS).exists() {
            pieces::remove_dir(&dir.join(OLD_SEGMENTS))?;
            disk::rename(&dir.join(SEGMENTS), &dir.join(OLD_SEGMENTS))?;
        }
        disk::rename(&dir.join(NEW_SEGMENTS), &dir.join(SEGMENTS))?;
    }
    pieces::remove_dir(&new)?;
    disk::sync_dir(dir)
}
