//! Returns the space of deleted keys while the disk is short.
//!
//! A deletion only adds a tombstone to the files, and fjall merges its tables only when new ones arrive. A member that refuses
//! writes would wait for that for ever. So the store refuses to grow once a copy of its files would no longer fit, and
//! rewrites them itself. That room is not reserved in the node's log, because a large store would then stop all other services.
//! The room for the next checkpoint is reserved there, because no file of the log can be deleted without that checkpoint.

use super::{EmbeddedStore, LOOK_EVERY};
use fjall::Keyspace;
use quorate::protocol::storage::{Claim, Room, Shortage};
use quorate_process::task::Tasks;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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

/// The tables are rewritten only if one part in so many is dead, by entries or by bytes.
const DEAD_ONE_IN: u64 = 10;

/// The least time between the beginning of a rewrite that did not fit and its repetition.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The store's room on the disk, and the progress of its rewrite.
pub(super) struct Space {
    /// The estimated size of a copy of the store.
    copy_bytes: u64,
    checkpoint_room: Room,
    was_short: bool,
    tasks: Tasks,
    stage: Stage,
    signals: Arc<Signals>,
    /// Whether a key may have changed since the latest rewrite began.
    pub(super) has_changed: bool,
    /// The earliest time at which a rewrite that did not fit is repeated.
    retry_at: Instant,
    /// The time of the next step.
    pub(super) step_at: Instant,
}

/// The state that the store shares with its compacting thread.
#[derive(Default)]
struct Signals {
    is_stopping: AtomicBool,
    /// The size of the latest rewrite if it did not fit, or else zero.
    unfitting_bytes: AtomicU64,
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
    pub(super) fn new(tasks: Tasks, checkpoint_room: Room) -> Self {
        Space {
            copy_bytes: 0,
            checkpoint_room,
            was_short: false,
            tasks,
            stage: Stage::Idle,
            signals: Arc::default(),
            has_changed: true,
            retry_at: Instant::now(),
            step_at: Instant::now(),
        }
    }
}

impl Drop for Space {
    /// Waits for the thread, whose handles keep the database locked. Its scan ends at once, but fjall cannot interrupt a
    /// compaction that has begun.
    fn drop(&mut self) {
        self.signals.is_stopping.store(true, Ordering::Relaxed);
        if let Stage::Compacting(thread) = std::mem::replace(&mut self.stage, Stage::Idle) {
            // The node's tasks report a panic.
            let _ = thread.join();
        }
    }
}

impl EmbeddedStore {
    /// The space that the next checkpoint needs. Its changes are written to the journal, and later to a table.
    pub(super) fn checkpoint_bytes(&self) -> u64 {
        2 * self.store.state().recent_bytes as u64
    }

    /// Makes the node refuse writes before they take the space of the next checkpoint, or of one that is under way.
    pub(super) fn keep_room_for_checkpoint(&self) {
        if self.leaving.is_none() {
            self.space.checkpoint_room.set(self.checkpoint_bytes());
        }
    }

    /// Sets the room to the length of all changes, wherever they are at present.
    pub(super) fn measure_room(&mut self) {
        let recent_bytes = self.store.state().recent_bytes as u64;
        let [values, _] = &self.files.keyspaces;
        self.space.copy_bytes = values.disk_space() + self.db.write_buffer_size() + recent_bytes;
    }

    /// The shortage of the disk, if the room for a copy of the store is counted too.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        self.log.shortage_with(self.space.copy_bytes)
    }

    /// Warns when the store begins to refuse writes while the node has no shortage, because no finding shows that.
    fn warn_of_shortage(&mut self) {
        let is_short = self.shortage().is_some();
        if is_short && !self.space.was_short && self.log.shortage().is_none() {
            tracing::warn!(
                store_mib = self.space.copy_bytes.div_ceil(1 << 20),
                "transactions with put or add are refused, because a copy of their store would not fit: delete keys or free space"
            );
        }
        self.space.was_short = is_short;
    }

    /// Takes the next step of a rewrite, if one is due.
    pub(super) fn reclaim_space(&mut self, now: Instant) -> Result<(), fjall::Error> {
        if now < self.space.step_at {
            return Ok(());
        }
        self.measure_room();
        self.warn_of_shortage();
        let [values, own] = self.files.keyspaces.clone();
        let has_checkpoint = self.leaving.is_some();
        self.space.stage = match std::mem::replace(&mut self.space.stage, Stage::Idle) {
            Stage::Idle if !has_checkpoint => self.begin_rewrite(now),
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

    fn begin_rewrite(&mut self, now: Instant) -> Stage {
        let Some(shortage) = self.shortage() else {
            return Stage::Idle;
        };
        let unfitting_bytes = self.space.signals.unfitting_bytes.load(Ordering::Relaxed);
        let may_fit_now = unfitting_bytes > 0 && unfitting_bytes < shortage.free_bytes;
        self.space.has_changed |= may_fit_now && now >= self.space.retry_at;
        let is_due = self.space.has_changed
            && self.space.copy_bytes >= REWRITE_BYTES_MIN
            && self.store.damage().is_none();
        let Some(claim) = is_due.then(|| self.claim_flush()).flatten() else {
            return Stage::Idle;
        };
        self.space.has_changed = false;
        self.space.retry_at = now + RETRY_AFTER;
        self.space
            .signals
            .unfitting_bytes
            .store(0, Ordering::Relaxed);
        self.force_checkpoint();
        Stage::Writing(claim)
    }

    /// Claims the space for a checkpoint and a flush. A write of fjall that finds no space stops the member.
    fn claim_flush(&self) -> Option<Claim> {
        // The changes in memory are written to the journal, and then to a table.
        let bytes = self.checkpoint_bytes() + self.db.write_buffer_size();
        self.log.claim_space(bytes + FLUSH_OVERHEAD_BYTES).ok()
    }

    fn force_checkpoint(&mut self) {
        // The log reports only a new batch as durable, and the checkpoint waits for that.
        self.append_batch();
        self.take_changes();
    }

    fn begin_compaction(&mut self, values: Keyspace) -> Stage {
        let (log, store) = (self.log.clone(), self.store.clone());
        let signals = Arc::clone(&self.space.signals);
        let work = Box::new(move || {
            if let Err(error) = compact(&values, &signals, |bytes| log.claim_space(bytes).ok()) {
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

/// Rewrites the tables if enough of them is dead, and if the live entries fit on the disk.
fn compact(
    values: &Keyspace,
    signals: &Signals,
    claim: impl Fn(u64) -> Option<Claim>,
) -> Result<(), fjall::Error> {
    let (mut live_entries, mut live_bytes) = (0_u64, 0_u64);
    for entry in values.iter() {
        if signals.is_stopping.load(Ordering::Relaxed) {
            return Ok(());
        }
        let (key, value) = entry.into_inner()?;
        live_entries += 1;
        live_bytes += (key.len() + value.len()) as u64 + ENTRY_OVERHEAD_BYTES;
    }
    // The entries alone would miss a few large values, and the bytes alone would miss compressed ones.
    let (all_entries, all_bytes) = (values.approximate_len() as u64, values.disk_space());
    let is_worthwhile = |live: u64, all: u64| all.saturating_sub(live) > all / DEAD_ONE_IN;
    let is_due = live_entries < all_entries
        && (is_worthwhile(live_entries, all_entries) || is_worthwhile(live_bytes, all_bytes));
    if !is_due || signals.is_stopping.load(Ordering::Relaxed) {
        return Ok(());
    }
    let bytes = live_bytes.min(all_bytes);
    let Some(_claim) = claim(bytes) else {
        signals
            .unfitting_bytes
            .store(bytes.max(1), Ordering::Relaxed);
        tracing::warn!(
            needed_mib = bytes.div_ceil(1 << 20),
            "the store for transactions has no room to rewrite its files: delete more of its keys"
        );
        return Ok(());
    };
    values.major_compact()
}
