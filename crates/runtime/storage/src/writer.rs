//! The one thread that writes: group commit.
//!
//! While a round is being written and synced, batches queue up; the next round takes them all. Under
//! load the cost of a sync is shared by as many batches as arrived during the one before, and nothing
//! waits for a timer.
//!
//! Between rounds it deletes the files that nobody needs any more.

use crate::end::End;
use crate::frame::{self, Header};
use crate::log::{Frames, OWN_GROUP, Shared};
use crate::retention::{Marks, Progress, Retention};
use crate::space::LOOK_EVERY;
use crate::{AppendError, GroupId};
use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use protobuf2::well_known_types::BytesValue;
use quorate_machine::Outline;
use raft_engine::internals::LogQueue;
use raft_engine::{Command, LogBatch};
use std::collections::VecDeque;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// A round is not made longer once it has this many bytes, so that its buffer stays small and the
/// first batch in it does not wait for long.
const ROUND_BYTES: usize = 4 << 20;

/// The writer reports no batch as durable for so long after the loss of its directory, so that the node's peers learn of the loss
/// before they count such a batch.
const LOSS_NOTICE_TIME: Duration = Duration::from_millis(500);

/// A batch on its way to the disk.
pub(crate) struct Job {
    pub(crate) group: GroupId,
    /// Its number within the group; given when it is queued.
    pub(crate) batch: u64,
    pub(crate) records: Vec<Bytes>,
    /// Its length as a frame.
    pub(crate) bytes: usize,
    /// For a copy of an [unused](crate::unused) group's batch: the last of the originals. All copies share one round,
    /// which releases the originals.
    pub(crate) replaces: Option<u64>,
    /// The outline of the group's state after this batch.
    pub(crate) outline: Option<Outline>,
    pub(crate) done: Box<dyn FnOnce() + Send>,
}

/// The batches that wait for the writer.
#[derive(Default)]
pub(crate) struct Queue {
    waiting: Mutex<Waiting>,
    /// Notified after the lock is released on the path of a write, so that the writer does not wake up only to wait for it.
    changed: Condvar,
    /// Of the jobs that wait and of those that the writer holds. Drivers read it in every turn, without the lock.
    bytes: AtomicUsize,
}

#[derive(Default)]
struct Waiting {
    jobs: VecDeque<Job>,
    /// Whether any of them is waited for: the others go with whatever comes next.
    urgent: bool,
    closed: bool,
    retention: Retention,
}

impl Queue {
    pub(crate) fn new(retention: Retention) -> Queue {
        let waiting = Waiting {
            retention,
            ..Waiting::default()
        };
        Queue {
            waiting: Mutex::new(waiting),
            changed: Condvar::new(),
            bytes: AtomicUsize::new(0),
        }
    }

    /// Queues the job and numbers its batch. One that is not `urgent` waits for the next that is.
    pub(crate) fn push(&self, mut job: Job, urgent: bool) -> Result<u64, AppendError> {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return Err(AppendError::Stopped);
        }
        waiting.retention.set_used(job.group, true);
        let batch = waiting.retention.queue(job.group);
        job.batch = batch;
        let before = self.bytes.fetch_add(job.bytes, Ordering::Relaxed);
        let after = before + job.bytes;
        waiting.jobs.push_back(job);
        // Later ones find the writer awake already, or busy: it looks again before it sleeps. One that waits
        // for others to come is woken when there is enough for a round.
        let is_enough = before < ROUND_BYTES && after >= ROUND_BYTES;
        let was_urgent = waiting.urgent;
        waiting.urgent |= urgent || is_enough;
        if waiting.urgent && (!was_urgent || is_enough) {
            drop(waiting);
            self.changed.notify_one();
        }
        Ok(batch)
    }

    /// Queues the copies of all batches of `group`. Drops them if the group has an owner by now, or is no longer at
    /// `progress`.
    pub(crate) fn push_copies(&self, group: GroupId, progress: Progress, copies: Vec<Job>) {
        let mut waiting = self.waiting.lock();
        if waiting.closed || waiting.retention.unused(group) != Some(progress) {
            return;
        }
        for mut job in copies {
            job.batch = waiting.retention.queue(group);
            self.bytes.fetch_add(job.bytes, Ordering::Relaxed);
            waiting.jobs.push_back(job);
        }
        waiting.urgent = true;
        self.changed.notify_one();
    }

    /// Queues an empty batch of the log's own group, so that `done` runs once all marks so far are durable. Drops `done` if the
    /// log has stopped.
    pub(crate) fn push_marks(&self, done: Box<dyn FnOnce() + Send>) {
        let mut waiting = self.waiting.lock();
        if waiting.closed {
            return;
        }
        waiting.jobs.push_back(Job {
            group: OWN_GROUP,
            batch: 0,
            records: Vec::new(),
            bytes: 0,
            replaces: None,
            outline: None,
            done,
        });
        waiting.urgent = true;
        self.changed.notify_one();
    }

    /// Makes queued jobs urgent, so that they do not wait for a larger batch.
    pub(crate) fn hurry(&self) {
        let mut waiting = self.waiting.lock();
        if !waiting.jobs.is_empty() && !waiting.urgent {
            waiting.urgent = true;
            drop(waiting);
            self.changed.notify_one();
        }
    }

    /// The group needs only what comes after `up_to`.
    pub(crate) fn release(&self, group: GroupId, up_to: u64) {
        let mut waiting = self.waiting.lock();
        waiting.retention.release(group, up_to);
        if waiting.retention.is_due() {
            self.changed.notify_one();
        }
    }

    /// Calls `ask` with the groups' retention state, under the lock.
    pub(crate) fn retention<T>(&self, ask: impl FnOnce(&mut Retention) -> T) -> T {
        ask(&mut self.waiting.lock().retention)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Takes no more batches; those that wait are still written.
    pub(crate) fn close(&self) {
        self.waiting.lock().closed = true;
        self.changed.notify_one();
    }

    /// Moves all that waits into `jobs`, which is empty; waits until there is an urgent job, files are to be deleted,
    /// or `timeout` is over. Before `earliest` it waits for more jobs, unless there is enough for a round. False at the
    /// end.
    fn take(&self, jobs: &mut VecDeque<Job>, earliest: Option<Instant>, timeout: Duration) -> bool {
        let mut waiting = self.waiting.lock();
        while !waiting.urgent && !waiting.closed && !waiting.retention.is_due() {
            if self.changed.wait_for(&mut waiting, timeout).timed_out() {
                return true;
            }
        }
        if let Some(earliest) = earliest {
            while self.bytes() < ROUND_BYTES && !waiting.closed {
                if self.changed.wait_until(&mut waiting, earliest).timed_out() {
                    break;
                }
            }
        }
        waiting.urgent = false;
        std::mem::swap(&mut waiting.jobs, jobs);
        !jobs.is_empty() || !waiting.closed
    }

    fn written(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Closes, and forgets what waits.
    fn abandon(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        let jobs = std::mem::take(&mut waiting.jobs);
        // Dropping a `done` may drop a handle of this log, which closes the queue.
        drop(waiting);
        drop(jobs);
    }
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    next_round: u64,
    /// The last batch of the log's own group.
    own_batches: u64,
    /// The round as the engine takes it; reused.
    round: LogBatch,
    /// One frame on its way into `round`; reused.
    frame: BytesValue,
    end: End,
    /// The directory of the log's files.
    segments: PathBuf,
    /// Whether the active file was detached at the last look.
    was_detached: bool,
    /// The bytes that were written since the free space was measured.
    unmeasured_bytes: u64,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, end: End, next_round: u64) -> Writer {
        let own_batches = shared.engine.last_index(OWN_GROUP.0).unwrap_or(0);
        Writer {
            end,
            segments: shared.directory.segments(),
            was_detached: false,
            unmeasured_bytes: 0,
            shared,
            next_round,
            own_batches,
            round: LogBatch::default(),
            frame: BytesValue::new(),
        }
    }

    /// Writes rounds until the log is closed or the disk fails.
    pub(crate) fn run(mut self) {
        // The engine panics where it cannot sync a directory. A log without a writer would let the
        // node wait for ever, so a panic is a failure like any other.
        let outcome = panic::catch_unwind(AssertUnwindSafe(|| self.write_rounds()));
        let error = match outcome {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error,
            Err(_) => {
                io::Error::other("the writer panicked, as it does if it cannot sync its folder")
            }
        };
        self.shared.queue.abandon();
        let failure = self.shared.storage_failure(error);
        (self.shared.options.on_failure)(failure);
    }

    fn write_rounds(&mut self) -> io::Result<()> {
        let mut jobs = VecDeque::new();
        let interval = self.shared.options.commit_interval;
        let mut earliest = None;
        let mut looked = Instant::now();
        let mut timeout = LOOK_EVERY;
        while self.shared.queue.take(&mut jobs, earliest, timeout) {
            self.shared.waits.begin();
            let is_probe = self.shared.waits.take_probe() && self.shared.options.sync;
            let has_synced = is_probe || !jobs.is_empty();
            if is_probe && jobs.is_empty() {
                self.end.record(self.next_round - 1);
                self.end.sync();
            }
            if looked.elapsed() >= LOOK_EVERY {
                self.look();
                looked = Instant::now();
            }
            if !jobs.is_empty() && !interval.is_zero() {
                earliest = Some(Instant::now() + interval);
            }
            while !jobs.is_empty() {
                self.write_some(&mut jobs)?;
            }
            let wait = self.end.record_if_due();
            if self.shared.has_new_outline.swap(false, Ordering::Relaxed) {
                self.end.outdate_table();
            }
            if wait.is_none()
                && self.shared.options.sync
                && self.end.is_table_due(self.next_round - 1)
            {
                self.record_table();
            }
            timeout = wait.unwrap_or(LOOK_EVERY);
            if self.shared.queue.retention(|retention| retention.is_due()) {
                self.delete_files()?;
            }
            self.shared.waits.end(has_synced);
        }
        if !self.shared.options.sync {
            self.shared.engine.sync().map_err(io::Error::other)?;
            self.check_disk()?;
        }
        self.end.record(self.next_round - 1);
        self.shared.files.stop_zeroing();
        self.write_empty_round()?;
        if self.shared.options.sync {
            self.record_table();
        }
        self.end.sync();
        Ok(())
    }

    /// Checks the free space, and whether the names of the open files still lead to them.
    fn look(&mut self) {
        self.measure_space();
        self.end.reopen();
        let (_, active) = self.shared.engine.file_span(LogQueue::Append);
        let is_detached = !self.shared.detached_files(active).is_empty();
        let dir = &self.segments;
        let is_lost = !is_detached && !self.shared.files.detached(active).is_empty();
        if !(self.shared.has_lost_directory).swap(is_lost, Ordering::Relaxed) && is_lost {
            tracing::error!(dir = %dir.display(), "the directory of the log is gone, so its data will not survive a restart; save a backup before the process stops");
            // Without its directory, the disk can no longer be measured.
            if let Some(watcher) = self.shared.space.watcher.get() {
                watcher.wake_by_ref();
                std::thread::sleep(LOSS_NOTICE_TIME);
            }
        }
        // One look is not enough, because the whole directory may be in the middle of its deletion.
        if std::mem::replace(&mut self.was_detached, is_detached) && is_detached {
            tracing::error!(dir = %dir.display(), number = active, "a file of the log was deleted or replaced; the log continues in a new one");
            self.shared.queue.retention(Retention::end_file);
        }
    }

    fn measure_space(&mut self) {
        let shared = &self.shared;
        let deletable = |group| {
            let older = shared.queue.retention(|all| all.bytes_before(group));
            older + shared.files.unfreed_bytes()
        };
        shared.space.look(&deletable);
        self.unmeasured_bytes = 0;
    }

    /// Records how far each group has come. All rounds must be durable.
    fn record_table(&mut self) {
        let round = self.next_round - 1;
        let table = self.shared.queue.retention(|all| all.table(round));
        self.end.record_table(&table);
    }

    /// Records the end of the recovered log, which has been synced, and writes an empty round after it.
    pub(crate) fn write_first_round(&mut self) -> io::Result<()> {
        self.end.record(self.next_round.saturating_sub(1));
        self.write_empty_round()
    }

    /// Writes a round without batches, which puts the one before it out of doubt.
    fn write_empty_round(&mut self) -> io::Result<()> {
        let marks = self.shared.queue.retention(Retention::take_changes);
        self.add_own(marks.as_ref(), 0, 1)?;
        self.commit(0, std::iter::empty())
    }

    /// Writes one round of the first jobs, and tells them.
    fn write_some(&mut self, jobs: &mut VecDeque<Job>) -> io::Result<()> {
        let (count, bytes) = round_of(jobs);
        let marks = self.shared.queue.retention(|retention| {
            for job in jobs.range(..count) {
                if let Some(originals) = job.replaces {
                    retention.release(job.group, originals);
                }
            }
            retention.take_changes()
        });
        let frames = count as u32 + u32::from(marks.is_some());
        for (position, job) in (0..).zip(jobs.range(..count)) {
            match job.group {
                OWN_GROUP => self.add_own(None, position, frames)?,
                group => self.add(group, job.batch, &job.records, (position, frames))?,
            }
        }
        if marks.is_some() {
            self.add_own(marks.as_ref(), count as u32, frames)?;
        }
        let batches = jobs.range(..count).filter(|job| job.group != OWN_GROUP);
        self.commit(bytes as u64, batches)?;
        if self.shared.options.sync {
            self.end.record_soon(self.next_round - 1);
            // A sync also succeeds on a deleted file.
            if !self.segments.exists() && !self.shared.has_lost_directory.load(Ordering::Relaxed) {
                self.look();
            }
        }
        self.shared.queue.written(bytes);
        self.unmeasured_bytes += bytes as u64;
        if self.shared.space.is_look_due(self.unmeasured_bytes) {
            self.measure_space();
        }
        for job in jobs.drain(..count) {
            (job.done)();
        }
        Ok(())
    }

    /// Says what is no longer needed, and deletes the files that hold nothing else.
    fn delete_files(&mut self) -> io::Result<()> {
        let round = self.next_round;
        let marks = self
            .shared
            .queue
            .retention(|retention| retention.take_all(round));
        self.add_own(Some(&marks), 0, 1)?;
        // What the log's own group said before is in this frame too.
        self.forget(OWN_GROUP.0, self.own_batches - 1);
        self.commit(0, std::iter::empty())?;
        // Unlike `purge_expired_files`, this moves nothing: it begins a new file and deletes old ones.
        let engine = &self.shared.engine;
        engine.purge_manager().must_purge_all_stale();
        self.check_disk()?;
        let (first, _) = engine.file_span(LogQueue::Append);
        self.shared
            .queue
            .retention(|retention| retention.deleted(first));
        Ok(())
    }

    /// Adds a frame of the log's own group, and has the engine forget what the marks release.
    fn add_own(&mut self, marks: Option<&Marks>, position: u32, frames: u32) -> io::Result<()> {
        self.own_batches += 1;
        let records = marks.map(Marks::encode).unwrap_or_default();
        self.add(OWN_GROUP, self.own_batches, &records, (position, frames))?;
        for (group, progress) in marks.iter().flat_map(|marks| &marks.groups) {
            self.forget(*group, progress.released);
        }
        Ok(())
    }

    fn forget(&mut self, group: u64, up_to: u64) {
        let index = up_to + 1;
        self.round.add_command(group, Command::Compact { index });
    }

    fn add(
        &mut self,
        group: GroupId,
        batch: u64,
        records: &[Bytes],
        (position, frames): (u32, u32),
    ) -> io::Result<()> {
        let header = Header {
            batch,
            round: self.next_round,
            position,
            frames,
            group: group.0,
        };
        frame::encode(&mut self.frame.value, self.shared.id, header, records);
        self.round
            .add_entries::<Frames>(group.0, std::slice::from_ref(&self.frame))
            .map_err(io::Error::other)
    }

    /// One write and one sync of what was added.
    fn commit<'a>(
        &mut self,
        bytes: u64,
        jobs: impl Iterator<Item = &'a Job> + Clone,
    ) -> io::Result<()> {
        let shared = &self.shared;
        let written = shared.engine.write(&mut self.round, shared.options.sync);
        self.check_disk()?;
        written.map_err(io::Error::other)?;
        // The engine begins a new file before it writes, so the round is in the last one.
        let (_, file) = shared.engine.file_span(LogQueue::Append);
        let round = self.next_round;
        shared.queue.retention(|retention| {
            let batches = jobs.clone().map(|job| (job.group, job.batch));
            retention.written(file, round, bytes, batches);
            for job in jobs {
                if let Some(outline) = job.outline {
                    retention.set_outline(job.group, job.batch, outline);
                }
            }
        });
        self.next_round += 1;
        shared.rounds.fetch_add(1, Ordering::Relaxed);
        // A long record must not keep its buffer for ever.
        self.frame.value.shrink_to(ROUND_BYTES);
        Ok(())
    }

    /// The engine may report a success after a failure: see `LogFile::sync`.
    fn check_disk(&self) -> io::Result<()> {
        match self.shared.files.failure() {
            Some(failure) => {
                let source = &failure.source;
                Err(io::Error::new(source.kind(), source.to_string()))
            }
            None => Ok(()),
        }
    }
}

/// How many of `jobs` make the next round, and their bytes: at least one.
fn round_of(jobs: &VecDeque<Job>) -> (usize, usize) {
    let mut bytes = 0;
    for (count, job) in jobs.iter().enumerate() {
        let continues_move = || job.replaces.is_some() && jobs[count - 1].replaces.is_some();
        if count > 0 && bytes + job.bytes > ROUND_BYTES && !continues_move() {
            return (count, bytes);
        }
        bytes += job.bytes;
    }
    (jobs.len(), bytes)
}
