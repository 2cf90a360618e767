//! When a replica takes a snapshot, and how the state gets to the disk.
//!
//! ```text
//! driver's task            this task                         another thread
//! outputs: enough was ───► Command::Snapshot
//! applied
//! Output::Copied ────────────────────────────────────────► state as bytes, in parts, read back
//! Output::Saved ◄────────  Command::Save, part by part ◄─────┘
//! ```
//!
//! The disk has the previous snapshot and the log until the last part is durable. So the node keeps the [`Rooms`] for a new snapshot
//! free. A snapshot is taken early when the disk fills up, and its parts are written only if they all fit.

pub(crate) mod read_back;

use super::engine::{EngineHandle, MachineView};
use crate::{Bytes, GroupId, Node, StateMachine};
use quorate_driver::Closed;
use quorate_process::task;
use quorate_raft::{Command, Position, Snapshot, StateCopy};
use quorate_storage::{Claim, Room};
use read_back::Readability;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::sleep;

/// Bytes in one record and in one message to a follower.
const PART_BYTES: usize = 1 << 20;

/// No snapshot is taken before so many bytes were applied, however small the state is.
pub const LOG_BYTES_MIN: u64 = 8 << 20;

/// The log grows to so many times the bytes of the state: a higher number writes less, a lower one keeps less, and a start has less to
/// apply again.
const LOG_PER_STATE: u64 = 1;

/// After a snapshot has failed, the next attempt follows after at most so many bytes of log, unless the state is larger.
const RETRY_BYTES_MAX: u64 = 256 << 20;

/// Approximate size of an entry without its command.
const ENTRY_BYTES: u64 = 64;

/// The weight of an entry once the log is longer than [`LOG_BYTES_MIN`]: a start loads about so many bytes of a snapshot in the time
/// that it takes to apply one entry again.
const REPLAYED_ENTRY_BYTES: u64 = 1024;

/// A snapshot is also taken if the group holds back so many bytes of the node's log: twice what makes the driver write a short log anew.
const HELD_BACK_BYTES_MIN: u64 = 128 << 20;

/// And for so many times the bytes of the latest one.
const HELD_BACK_PER_STATE: u64 = 8;

/// Entries that may be on their way while a snapshot begins: they are written anew in one step.
const UNCOMMITTED_MAX: u64 = 32 * 1024;

/// How often to look whether enough is committed.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// The replica's outputs that concern snapshots.
pub(crate) enum Told<S: StateMachine> {
    /// The log is long enough for one.
    Due,
    /// The state to be saved.
    Copied(Position, StateCopy<S>),
    /// A part of it is durable.
    Saved,
    /// Another member's snapshot, or the stored one at a start, has replaced the state.
    Installed,
    /// None can be taken now.
    Refused,
    /// A snapshot cannot be read, so the replica cannot go on.
    Unreadable(Position),
}

/// The disk space for the next snapshot, whose length is estimated as that of the last one and of the commands since.
#[derive(Default)]
pub(crate) struct Rooms {
    /// For the state at its latest copy.
    state: Room,
    /// For the entries since.
    log: Room,
    /// Whether those include a command.
    has_commands: AtomicBool,
    /// Whether the latest snapshot was discarded for lack of space.
    is_postponed: AtomicBool,
}

impl Rooms {
    pub(crate) fn new(node: &Node, group: GroupId) -> Self {
        Rooms {
            state: node.room(Some(group)),
            log: node.room(Some(group)),
            ..Rooms::default()
        }
    }

    /// The state was copied or replaced, and includes the entries so far.
    fn restart_log(&self) {
        self.state.add(self.log.bytes());
        self.log.set(0);
        self.has_commands.store(false, Ordering::Relaxed);
    }

    /// Whether to take a snapshot for the sake of disk space, however short the log is.
    fn need_snapshot(&self, held_back_bytes: u64) -> bool {
        let Rooms { state, log, .. } = self;
        let has_commands = self.has_commands.load(Ordering::Relaxed);
        if self.is_postponed.load(Ordering::Relaxed) {
            return state.claim(state.bytes()).is_ok() || state.may_end_shortage(has_commands, 0);
        }
        state.may_end_shortage(has_commands, held_back_bytes)
            || log.may_end_shortage(has_commands, 0)
    }

    /// Claims the space for `snapshot`, or else discards its parts.
    fn claim(&self, snapshot: &mut Snapshot) -> Claim {
        let bytes = snapshot.size_bytes() as u64;
        self.state.set(bytes);
        let claim = self.state.claim(bytes);
        self.is_postponed.store(claim.is_err(), Ordering::Relaxed);
        claim.unwrap_or_else(|shortage| {
            let (needed_bytes, free_bytes) = (shortage.needed_bytes, shortage.free_bytes);
            tracing::warn!(
                needed_bytes,
                free_bytes,
                "a snapshot does not fit on the disk, and waits until data is deleted or space is freed"
            );
            snapshot.parts.clear();
            Claim::default()
        })
    }
}

/// Counts what is applied, on the driver's task.
pub(crate) struct Growth<S: StateMachine> {
    task: UnboundedSender<Told<S>>,
    /// Since the last copy of the state.
    log_bytes: Arc<AtomicU64>,
    /// When the next snapshot is due; never while one is taken.
    due_bytes: Arc<AtomicU64>,
    rooms: Arc<Rooms>,
}

/// The task's end of a [`Growth`].
pub(crate) struct Snapshots<S: StateMachine> {
    told: UnboundedReceiver<Told<S>>,
    readability: watch::Sender<Readability>,
    log_bytes: Arc<AtomicU64>,
    due_bytes: Arc<AtomicU64>,
    rooms: Arc<Rooms>,
}

impl<S: StateMachine> Growth<S> {
    /// Counts for a task that is yet to run.
    pub(crate) fn new(rooms: Rooms) -> (Self, Snapshots<S>) {
        let rooms = Arc::new(rooms);
        let (task, told) = unbounded_channel();
        let due = S::snapshots().map_or(u64::MAX, |_| due_after(0));
        let due_bytes = Arc::new(AtomicU64::new(due));
        let log_bytes = Arc::new(AtomicU64::new(0));
        let growth = Growth {
            task,
            log_bytes: log_bytes.clone(),
            due_bytes: due_bytes.clone(),
            rooms: rooms.clone(),
        };
        let snapshots = Snapshots {
            told,
            readability: watch::Sender::new(Readability::Readable),
            log_bytes,
            due_bytes,
            rooms,
        };
        (growth, snapshots)
    }

    /// Makes no snapshot ever due, for a replica that takes them by rules of its own.
    pub(crate) fn disable(&self) {
        self.due_bytes.store(u64::MAX, Ordering::Relaxed);
    }

    /// An entry with a command of this size was applied.
    #[inline]
    pub(crate) fn applied(&mut self, bytes: usize) {
        // Only this task changes `log_bytes`, so load and store need not be one step.
        let before = self.log_bytes.load(Ordering::Relaxed);
        let entry_bytes = match before {
            0..LOG_BYTES_MIN => ENTRY_BYTES,
            _ => REPLAYED_ENTRY_BYTES,
        };
        let log_bytes = before + entry_bytes + bytes as u64;
        self.log_bytes.store(log_bytes, Ordering::Relaxed);
        let rooms = &*self.rooms;
        (rooms.log).set(rooms.log.bytes() + ENTRY_BYTES + bytes as u64);
        if bytes > 0 {
            rooms.has_commands.store(true, Ordering::Relaxed);
        }
        let is_due = log_bytes >= self.due_bytes.load(Ordering::Relaxed)
            || rooms.state.is_crowded(log_bytes);
        if is_due && is_next(&self.due_bytes) {
            self.tell(Told::Due);
        }
    }

    pub(crate) fn tell(&mut self, told: Told<S>) {
        match told {
            Told::Copied(..) | Told::Installed => {
                self.log_bytes.store(0, Ordering::Relaxed);
                self.rooms.restart_log();
            }
            // Tried again when the log has grown further.
            Told::Refused => {
                let log_bytes = self.log_bytes.load(Ordering::Relaxed);
                self.log_bytes.store(log_bytes / 2, Ordering::Relaxed);
            }
            _ => {}
        }
        // An error means that the runtime is shutting down.
        let _ = self.task.send(told);
    }
}

/// Whether no snapshot is being taken, so that the caller may have one taken.
fn is_next(due_bytes: &AtomicU64) -> bool {
    due_bytes.swap(u64::MAX, Ordering::Relaxed) != u64::MAX
}

/// The log that a snapshot of so many bytes is followed by.
fn due_after(state_bytes: u64) -> u64 {
    let least = quorate_process::testing::log_bytes().unwrap_or(LOG_BYTES_MIN);
    least.max(LOG_PER_STATE * state_bytes)
}

/// Bytes of the latest snapshot.
fn saved_bytes<S: StateMachine>(machine: MachineView<'_, S>) -> u64 {
    machine.snapshot.map_or(0, Snapshot::size_bytes) as u64
}

fn uncommitted<S: StateMachine>(machine: MachineView<'_, S>) -> u64 {
    machine.last_index.0.saturating_sub(machine.commit.0)
}

impl<S: StateMachine> Snapshots<S> {
    pub(super) fn readability(&self) -> watch::Receiver<Readability> {
        self.readability.subscribe()
    }

    /// Takes snapshots until the driver has stopped. `held_back` tells how much of the node's log is there because of this
    /// group, `is_short` whether the process has little memory left. Both are asked when `pressure` changes.
    pub(crate) async fn run(
        mut self,
        engine: EngineHandle<S>,
        pressure: watch::Receiver<()>,
        held_back: impl Fn() -> u64,
        is_short: impl Fn() -> bool,
    ) {
        // An error means that the driver has stopped.
        let _ = self.take(&engine, pressure, held_back, is_short).await;
    }

    /// The next event; `None` once the driver has stopped.
    async fn next(
        &mut self,
        engine: &EngineHandle<S>,
        pressure: &mut watch::Receiver<()>,
        held_back: &impl Fn() -> u64,
        is_short: &impl Fn() -> bool,
    ) -> Option<Told<S>> {
        loop {
            tokio::select! {
                told = self.told.recv() => return told,
                Ok(()) = pressure.changed() => {}
            }
            // A discarded snapshot has relieved nothing, so the next one waits until the log has grown.
            if *self.readability.borrow() != Readability::Readable {
                continue;
            }
            if is_short() && self.is_due_early() {
                return Some(Told::Due);
            }
            let held_back = held_back();
            if self.rooms.need_snapshot(held_back) && is_next(&self.due_bytes) {
                return Some(Told::Due);
            }
            if held_back < HELD_BACK_BYTES_MIN {
                continue;
            }
            let state_bytes = engine.look(saved_bytes).await.ok()?;
            if held_back >= HELD_BACK_PER_STATE * state_bytes && is_next(&self.due_bytes) {
                return Some(Told::Due);
            }
        }
    }

    /// The log keeps in memory what was deleted. So while memory is short a snapshot is taken for less of the log, the longer
    /// the shortage lasts.
    fn is_due_early(&self) -> bool {
        let order = Ordering::Relaxed;
        // There is none while a snapshot is being taken.
        let halved = |due: u64| (due != u64::MAX).then_some(due / 2);
        let due = self.due_bytes.fetch_update(order, order, halved);
        let log_bytes = self.log_bytes.load(order);
        due.is_ok_and(|due| log_bytes > due / 2) && is_next(&self.due_bytes)
    }

    async fn take(
        &mut self,
        engine: &EngineHandle<S>,
        mut pressure: watch::Receiver<()>,
        held_back: impl Fn() -> u64,
        is_short: impl Fn() -> bool,
    ) -> Result<(), Closed> {
        // A start applies the log since the last snapshot again.
        let mut due = self.adopt_saved(engine).await?;
        let order = Ordering::Relaxed;
        let later = |first| (first != u64::MAX).then_some(due);
        // An error means that there are no snapshots, or that one is due already.
        let _ = self.due_bytes.fetch_update(order, order, later);
        let mut saving = (Snapshot::default(), 0, Claim::default());
        while let Some(told) = self
            .next(engine, &mut pressure, &held_back, &is_short)
            .await
        {
            match told {
                Told::Due => {
                    // After a start all that came after the last snapshot is yet to be committed.
                    while engine.look(uncommitted).await? > UNCOMMITTED_MAX {
                        sleep(LOOK_AGAIN).await;
                    }
                    engine.submit(Command::Snapshot).await?;
                    continue;
                }
                Told::Copied(at, state) => {
                    let parts = self.save(state).await;
                    let mut snapshot = Snapshot { at, parts };
                    let mut claim = Claim::default();
                    if snapshot.parts.is_empty() {
                        // The length of the state is unknown, and each attempt takes time in proportion to it.
                        due = due.saturating_mul(2).min(RETRY_BYTES_MAX.max(due));
                    } else {
                        due = due_after(snapshot.size_bytes() as u64);
                        claim = self.rooms.claim(&mut snapshot);
                    }
                    saving = (snapshot, 0, claim);
                }
                Told::Saved => {
                    saving.1 += 1;
                    saving.2.wrote(PART_BYTES as u64);
                    if saving.1 == saving.0.parts.len() as u64 {
                        let (index, bytes) = (saving.0.at.index, saving.0.size_bytes());
                        tracing::info!(%index, bytes, "snapshot saved");
                    }
                }
                Told::Installed => {
                    due = self.adopt_saved(engine).await?;
                    let later = |before| (before != u64::MAX).then_some(due);
                    // An error means that there are no snapshots, or that one is being taken.
                    let _ = self.due_bytes.fetch_update(order, order, later);
                    continue;
                }
                Told::Refused => saving = Default::default(),
                Told::Unreadable(at) => return self.stop(engine, at).await,
            }
            let (snapshot, number, _) = &saving;
            match snapshot.part(*number) {
                // One part at a time, so that other records do not wait for long.
                Some(part) => engine.submit(Command::Save(Box::new(part))).await?,
                None => {
                    saving = Default::default();
                    self.due_bytes.store(due, Ordering::Relaxed);
                }
            }
        }
        Ok(())
    }

    /// Sizes the room after a snapshot that this task has not taken, and returns the length of the log that follows it.
    async fn adopt_saved(&self, engine: &EngineHandle<S>) -> Result<u64, Closed> {
        let state_bytes = engine.look(saved_bytes).await?;
        self.rooms.state.set(state_bytes);
        self.rooms.is_postponed.store(false, Ordering::Relaxed);
        Ok(due_after(state_bytes))
    }

    /// The parts of a snapshot of `state`; none if it must not replace the log.
    async fn save(&self, state: StateCopy<S>) -> Vec<Bytes> {
        let saved = task::spawn_blocking(move || read_back::save(state.0, PART_BYTES));
        match saved.await {
            Ok(Ok(parts)) => {
                self.readability.send_replace(Readability::Readable);
                return parts;
            }
            Ok(Err(why)) => {
                tracing::error!("the snapshot is discarded, and the log keeps growing: {why}");
                self.readability.send_replace(Readability::Discarded(why));
            }
            // The application's `Hash` has panicked, which was reported where it happened, or the runtime is shutting down.
            Err(_) => {}
        }
        Vec::new()
    }

    /// Stops the replica, which could not load the snapshot `at`, and then loads that again to learn the reason.
    async fn stop(&self, engine: &EngineHandle<S>, at: Position) -> Result<(), Closed> {
        self.readability.send_replace(Readability::Stopping);
        let own = engine.look(move |machine| machine.snapshot.filter(|own| own.at == at).cloned());
        let own = own.await?;
        engine.shutdown().await;
        let why = task::spawn_blocking(move || read_back::load::<S>(&own?.parts).err());
        let why = why.await.unwrap_or_default();
        let reason = why.as_ref().map(tracing::field::display);
        tracing::error!(%at.index, reason, "the snapshot cannot be loaded: the replica has stopped");
        self.readability
            .send_replace(Readability::Stopped(at.index, why));
        Ok(())
    }
}

/// The index at which the latest snapshot ends, and that of the last entry.
pub async fn positions<S: StateMachine>(replica: &super::Replica<S>) -> Result<[u64; 2], Closed> {
    let look = replica.0.engine.look(|machine| {
        let base = machine.snapshot.map_or(0, |snapshot| snapshot.at.index.0);
        [base, machine.last_index.0]
    });
    look.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Empty;

    impl StateMachine for Empty {
        type Command = ();
        type Query = ();
        type Response = ();

        fn apply(&mut self, _: crate::Index, (): &()) {}

        fn query(&self, (): &()) {}

        fn snapshots() -> Option<crate::SnapshotFormat<Self>> {
            Some(crate::SnapshotFormat {
                save: |_, _| {},
                load: |_| Some(Empty),
                save_response: |(), _| {},
                load_response: |_| Some(()),
            })
        }
    }

    #[test]
    fn a_start_has_few_small_entries_to_apply_after_a_large_snapshot() {
        let (mut growth, snapshots) = Growth::<Empty>::new(Rooms::default());
        let a_million_small_keys = due_after(50_000_000);
        growth
            .due_bytes
            .store(a_million_small_keys, Ordering::Relaxed);
        let mut entries = 0;
        while snapshots.told.is_empty() {
            growth.applied(34);
            entries += 1;
        }
        assert!((100_000..130_000).contains(&entries), "{entries}");
    }
}
