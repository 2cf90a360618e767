//! Groups that have records but no owner: their batches are moved to the end of the log.
//!
//! Files are deleted from the front, and an owner compacts its group when that holds back too much. A group that a program no
//! longer starts would keep every later file. So its batches are appended again, and the old ones are released *in the same
//! round*: after a crash the group has each record exactly once.

use crate::writer::Job;
use crate::{GroupId, ReadError, RecordLog, frame};
use bytes::Bytes;
use std::sync::mpsc;

/// The result of [`RecordLog::move_if_unused`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// This many bytes were moved.
    Done(u64),
    /// The group has more bytes than the caller has allowed.
    TooLarge,
    /// The group is in use or has no batches, or the log has stopped.
    Skipped,
}

impl RecordLog {
    /// The last batch that `group` has [released](RecordLog::release); 0 if a replay returns all that it has appended.
    pub fn released(&self, group: GroupId) -> u64 {
        let queue = &self.shared().queue;
        queue.retention(|all| all.progress(group).released)
    }

    /// The groups that have durable batches which are not released, in ascending order.
    #[doc(hidden)]
    pub fn groups(&self) -> Vec<GroupId> {
        self.shared().queue.retention(|all| all.groups())
    }

    /// The groups that [hold back](RecordLog::held_back_bytes) at least `bytes` after their first files, each with that amount.
    #[doc(hidden)]
    pub fn holding_back(&self, bytes: u64) -> Vec<(GroupId, u64)> {
        let queue = &self.shared().queue;
        queue.retention(|all| all.holding_back(bytes))
    }

    /// Releases all durable batches of `group`. Waits for a move that is under way.
    #[doc(hidden)]
    pub fn discard(&self, group: GroupId) {
        self.claim(group);
        self.release(group, u64::MAX);
    }

    /// Declares that the owner of `group` has stopped, and no longer relies on the numbers of its batches.
    #[doc(hidden)]
    pub fn set_unused(&self, group: GroupId) {
        let queue = &self.shared().queue;
        queue.retention(|all| all.set_used(group, false));
    }

    /// Keeps the batches of `group` in their places from now on. Waits for a move that is under way.
    pub(crate) fn claim(&self, group: GroupId) {
        let shared = self.shared();
        if !shared.queue.retention(|all| all.set_used(group, true)) {
            drop(shared.moving.lock());
        }
    }

    /// Moves the batches of `group` to the end of the log, where they get new numbers, unless the group was read or
    /// appended to since the log was opened. Holds up to `bytes_max` in memory, and blocks until the move is durable.
    ///
    /// # Errors
    ///
    /// If a batch cannot be read.
    #[doc(hidden)]
    pub fn move_if_unused(&self, group: GroupId, bytes_max: u64) -> Result<Move, ReadError> {
        let shared = self.shared();
        let _moving = shared.moving.lock();
        let Some(progress) = shared.queue.retention(|all| all.unused(group)) else {
            return Ok(Move::Skipped);
        };
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        let mut batch = progress.released + 1;
        while batch <= progress.written {
            for entry in self.read(group, batch, progress.written + 1)? {
                let job = copy(group, self.records(group, batch, entry)?, progress.written);
                bytes += job.bytes as u64;
                jobs.push(job);
                batch += 1;
            }
            if bytes > bytes_max {
                return Ok(Move::TooLarge);
            }
        }
        let Some(last) = jobs.last_mut() else {
            return Ok(Move::Skipped);
        };
        let (done, durable) = mpsc::channel();
        // The receiver below waits for this.
        last.done = Box::new(move || done.send(()).unwrap_or_default());
        shared.queue.push_copies(group, progress, jobs);
        Ok(durable.recv().map_or(Move::Skipped, |()| Move::Done(bytes)))
    }
}

fn copy(group: GroupId, records: Vec<Bytes>, replaces: u64) -> Job {
    Job {
        group,
        batch: 0,
        bytes: frame::frame_bytes(&records),
        records,
        replaces: Some(replaces),
        outline: None,
        done: Box::new(|| ()),
    }
}
