//! Returns the space of deleted keys while the disk is short.
//!
//! A deletion only adds a tombstone to the files, and fjall merges its tables only when new ones arrive. A member that refuses
//! writes would wait for that for ever. So the store keeps the room for one copy of its files free, and rewrites them itself.

use super::{EmbeddedStore, LOOK_EVERY};
use fjall::Keyspace;
use quorate::storage::{Claim, Room};
use quorate_process::task::Tasks;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A smaller store is not worth a rewrite.
const REWRITE_BYTES_MIN: u64 = 1 << 20;

/// An upper bound for the share of one entry in the headers, indexes and filters of a table.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The space for the lists of tables, which every flush writes.
const FLUSH_OVERHEAD_BYTES: u64 = 1 << 20;

/// The interval at which a rewrite in progress is advanced.
const STEP_EVERY: Duration = Duration::from_millis(100);

/// The store's room on the disk, and the progress of its rewrite.
pub(super) struct Space {
    room: Room,
    tasks: Tasks,
    stage: Stage,
    /// Whether a transaction may have committed since the latest rewrite began.
    pub(super) has_changed: bool,
    /// The time of the next step.
    pub(super) step_at: Instant,
}

enum Stage {
    Idle,
    /// A checkpoint takes the latest deletions to the files.
    Writing(Claim),
    /// fjall writes its memtable as a table.
    Flushing {
        _claim: Claim,
    },
    Compacting(JoinHandle<()>),
    /// fjall deletes replaced tables only at a flush that follows a later write. Another checkpoint is that write.
    Releasing,
}

impl Space {
    pub(super) fn new(room: Room, tasks: Tasks) -> Self {
        Space {
            room,
            tasks,
            stage: Stage::Idle,
            has_changed: true,
            step_at: Instant::now(),
        }
    }
}

impl Drop for Space {
    /// Waits for the thread, whose handles keep the database locked.
    fn drop(&mut self) {
        if let Stage::Compacting(thread) = std::mem::replace(&mut self.stage, Stage::Idle) {
            // The node's tasks report a panic.
            let _ = thread.join();
        }
    }
}

impl EmbeddedStore {
    /// Sets the room to the length of all changes, wherever they are at present.
    pub(super) fn measure_room(&self) {
        let recent_bytes = self.store.state().recent_bytes as u64;
        let [values, _] = &self.files.keyspaces;
        (self.space.room).set(values.disk_space() + self.db.write_buffer_size() + recent_bytes);
    }

    /// Takes the next step of a rewrite, if one is due.
    pub(super) fn reclaim_space(&mut self, now: Instant) -> Result<(), fjall::Error> {
        if now < self.space.step_at {
            return Ok(());
        }
        self.measure_room();
        let [values, own] = self.files.keyspaces.clone();
        let has_checkpoint = self.leaving.is_some();
        self.space.stage = match std::mem::replace(&mut self.space.stage, Stage::Idle) {
            Stage::Idle if !has_checkpoint => self.begin_rewrite(),
            Stage::Writing(_claim) if !has_checkpoint => {
                values.rotate_memtable()?;
                Stage::Flushing { _claim }
            }
            Stage::Flushing { .. } if values.sealed_memtable_count() == 0 => {
                self.begin_compaction(values)
            }
            Stage::Compacting(thread)
                if thread.is_finished() && !has_checkpoint && self.claim_flush().is_some() =>
            {
                self.force_checkpoint();
                Stage::Releasing
            }
            Stage::Releasing if !has_checkpoint => {
                own.rotate_memtable()?;
                self.measure_room();
                Stage::Idle
            }
            unfinished => unfinished,
        };
        self.space.step_at = match self.space.stage {
            Stage::Idle => now + LOOK_EVERY,
            _ => now + STEP_EVERY,
        };
        Ok(())
    }

    fn begin_rewrite(&mut self) -> Stage {
        let is_due = self.space.has_changed
            && self.space.room.bytes() >= REWRITE_BYTES_MIN
            && self.log.shortage().is_some()
            && self.store.damage().is_none();
        let Some(claim) = is_due.then(|| self.claim_flush()).flatten() else {
            return Stage::Idle;
        };
        self.space.has_changed = false;
        self.force_checkpoint();
        Stage::Writing(claim)
    }

    /// Claims the space for a checkpoint and a flush. A write of fjall that finds no space stops the member.
    fn claim_flush(&self) -> Option<Claim> {
        // The changes in memory are written to the journal, and then to a table.
        let bytes = 2 * self.store.state().recent_bytes as u64 + self.db.write_buffer_size();
        self.space.room.claim(bytes + FLUSH_OVERHEAD_BYTES).ok()
    }

    fn force_checkpoint(&mut self) {
        // The log reports only a new batch as durable, and the checkpoint waits for that.
        self.append_batch();
        self.take_changes();
    }

    fn begin_compaction(&mut self, values: Keyspace) -> Stage {
        let (log, store) = (self.log.clone(), self.store.clone());
        let work = Box::new(move || {
            if let Err(error) = compact(&values, |bytes| log.claim_space(bytes).ok()) {
                store.0.note_failure(&error);
                tracing::warn!(%error, "cannot compact the store for transactions");
            }
        });
        match self.space.tasks.spawn_thread("store-compaction", work) {
            Ok(thread) => Stage::Compacting(thread),
            Err(error) => {
                tracing::warn!(%error, "cannot compact the store for transactions now");
                self.space.has_changed = true;
                Stage::Idle
            }
        }
    }
}

/// Rewrites the tables if they have dead entries, and if the live ones fit on the disk.
fn compact(values: &Keyspace, claim: impl Fn(u64) -> Option<Claim>) -> Result<(), fjall::Error> {
    let (mut entries, mut live_bytes) = (0, 0);
    for entry in values.iter() {
        let (key, value) = entry.into_inner()?;
        entries += 1;
        live_bytes += (key.len() + value.len()) as u64 + ENTRY_OVERHEAD_BYTES;
    }
    if entries == values.approximate_len() {
        return Ok(());
    }
    let bytes = live_bytes.min(values.disk_space());
    let Some(_claim) = claim(bytes) else {
        tracing::warn!(
            needed_mib = bytes.div_ceil(1 << 20),
            "the store for transactions has no room to rewrite its files: delete more of its keys"
        );
        return Ok(());
    };
    values.major_compact()
}
