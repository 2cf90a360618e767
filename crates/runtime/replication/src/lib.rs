//! Asynchronous replication of byte strings: the shell around the machine [`quorate_outbox`].
//!
//! A source calls [`Outbox::append`], and keeps [`Outbox::deliver`] running with a function that takes a [`Batch`] to a
//! replica. The replica passes it to [`Outbox::receive`] of an outbox of its own, which drops duplicates. How the batch
//! travels is up to the caller.
//!
//! A source gives each item the next position, and a replica records the last position that it has applied. One batch of up to
//! 2 MiB is in flight to each replica. That keeps the order without a buffer at the replica, and limits the rate to one batch
//! for each round trip.
//!
//! A batch leaves only when its items are on the source's disk. Otherwise a crash could give their positions to other items,
//! which the replica would drop as duplicates. For the same reason, a source is known by a random number that is created with
//! its directory.

#![warn(missing_docs)]

mod deliver;
mod journal;
mod receive;
mod state;

pub use journal::OpenError;
pub use quorate_outbox::Position;
pub use receive::ReceiveError;

use bytes::Bytes;
use journal::Journal;
use parking_lot::Mutex;
use quorate_machine::{Event, NodeId};
use quorate_outbox::{Command, Config};
use quorate_storage::StorageError;
use serde::{Deserialize, Serialize};
use state::State;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// The length of a tick of the machine's timers.
const TICK: Duration = Duration::from_millis(10);

/// The longest item.
pub const ITEM_BYTES_MAX: usize = quorate_storage::MAX_BATCH_BYTES / 2;

/// The replicas of an outbox, and its limits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The names of the replicas. One that is added later begins with the oldest item that another still lacks.
    pub replicas: Vec<String>,
    /// The most bytes that may wait; 1 GiB by default. At most 4 194 304 items wait.
    pub capacity_bytes: u64,
    /// The longest pause between two attempts to reach a replica; five seconds by default.
    pub longest_pause: Duration,
}

impl Options {
    /// The defaults, with these replicas.
    pub fn new(replicas: Vec<String>) -> Self {
        Options {
            replicas,
            capacity_bytes: 1 << 30,
            longest_pause: Duration::from_secs(5),
        }
    }
}

/// Consecutive items of one source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// The source: a random number that stays with its directory.
    pub source: u32,
    /// The position before the first item.
    pub after: Position,
    /// The items: at most 2 MiB of them, or a single longer one.
    pub items: Vec<Bytes>,
}

/// Why an item was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The outbox has no room until its replicas have caught up.
    #[error("the outbox is full")]
    Full,
    /// The item is longer than [`ITEM_BYTES_MAX`].
    #[error("an item is longer than {ITEM_BYTES_MAX} bytes")]
    TooLong,
    /// The outbox was closed. The item may or may not be delivered after a restart.
    #[error("the outbox is closed")]
    Closed,
}

/// How far the replicas are behind.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Backlog {
    /// The position of the newest item.
    pub last: Position,
    /// The bytes of the items that some replica lacks.
    pub bytes: u64,
    /// How long the oldest of them has waited, or the time since the start if it is older.
    pub lag: Duration,
    /// Whether the latest item was refused for lack of room, and nothing has been released since.
    pub is_full: bool,
    /// The replicas, in the order of [`Options::replicas`].
    pub replicas: Vec<ReplicaBacklog>,
}

/// How far one replica is behind.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReplicaBacklog {
    /// The position up to which it needs no items.
    pub acknowledged: Position,
    /// Why the latest attempt to reach it failed, if it did.
    pub problem: Option<String>,
}

/// An outbox in a directory of its own. Do not restore that directory from a copy: replicas would take the next items
/// for duplicates.
pub struct Outbox {
    journal: Journal,
    names: Vec<String>,
    shared: Arc<Shared>,
}

/// What the thread of the log shares with the callers.
struct Shared {
    config: Config,
    state: Mutex<State>,
    /// Wakes [`Outbox::deliver`].
    changed: Notify,
}

impl Outbox {
    /// Opens the outbox in `dir`, which is created if it is missing. Blocks. A failure of the disk ends the process.
    ///
    /// # Errors
    ///
    /// See [`OpenError`].
    pub fn open(dir: &Path, options: Options) -> Result<Outbox, OpenError> {
        let mut config = Config::new(options.replicas.iter().map(|name| replica_id(name)));
        for (at, id) in config.replicas.iter().enumerate() {
            if config.replicas[..at].contains(id) {
                return Err(OpenError::RepeatedReplica(options.replicas[at].clone()));
            }
        }
        config.capacity_bytes = options.capacity_bytes;
        let ticks = options.longest_pause.as_millis() / TICK.as_millis();
        config.longest_pause = u32::try_from(ticks).unwrap_or(u32::MAX);
        let (journal, durable) = Journal::open(dir, options.capacity_bytes)?;
        let outbox = Outbox {
            journal,
            names: options.replicas,
            shared: Arc::new(Shared {
                state: Mutex::new(State::start(&config, &durable)),
                config,
                changed: Notify::new(),
            }),
        };
        outbox.write(&mut outbox.shared.state.lock(), None);
        Ok(outbox)
    }

    /// Adds an item at once. The future returns its position when it is on disk; dropping it does not withdraw the item.
    ///
    /// # Errors
    ///
    /// See [`AppendError`].
    pub fn append(
        &self,
        item: Bytes,
    ) -> impl Future<Output = Result<Position, AppendError>> + use<> {
        let accepted = self.begin_append(item);
        async move { accepted?.await.map_err(|_| AppendError::Closed) }
    }

    fn begin_append(&self, item: Bytes) -> Result<oneshot::Receiver<Position>, AppendError> {
        let bytes = u32::try_from(item.len()).ok();
        let bytes = bytes
            .filter(|_| item.len() <= ITEM_BYTES_MAX)
            .ok_or(AppendError::TooLong)?;
        let mut state = self.shared.state.lock();
        if state.is_closed {
            return Err(AppendError::Closed);
        }
        state.pending.is_full = false;
        state.step(
            &self.shared.config,
            Event::Command(Command::Append { bytes }),
        );
        if state.pending.is_full {
            return Err(AppendError::Full);
        }
        let (tell, accepted) = oneshot::channel();
        state.pending.appends.push_back(tell);
        state.remember(&item);
        self.write(&mut state, Some(item));
        Ok(accepted)
    }

    /// How far the replicas are behind.
    pub fn backlog(&self) -> Backlog {
        let state = self.shared.state.lock();
        let machine = state.machine();
        let replicas = self.shared.config.replicas.iter().map(|id| ReplicaBacklog {
            acknowledged: machine.state().acknowledged(*id),
            problem: state.problems.get(id).cloned(),
        });
        Backlog {
            last: machine.state().last(),
            bytes: machine.bytes(),
            lag: state.lag(),
            is_full: state.pending.is_full,
            replicas: replicas.collect(),
        }
    }

    /// Whether a read has found that a waiting item is damaged. The delivery cannot get past that item.
    #[doc(hidden)]
    pub fn is_damaged(&self) -> bool {
        self.journal.is_damaged()
    }

    /// Deletes the files of delivered items, however small they are. It takes up to four calls until an item is gone.
    #[doc(hidden)]
    pub fn delete_delivered(&self) {
        let _state = self.shared.state.lock();
        self.journal.delete_released();
    }

    /// Writes what is queued, and refuses further items. Blocks.
    ///
    /// # Errors
    ///
    /// If the disk has failed.
    pub fn close(&self) -> Result<(), StorageError> {
        self.shared.state.lock().is_closed = true;
        let closed = self.journal.close();
        self.shared.state.lock().pending.abandon();
        closed
    }

    fn step(&self, state: &mut State, event: Event<quorate_outbox::Outbox>) {
        state.step(&self.shared.config, event);
        self.write(state, None);
    }

    /// Hands the records of the latest step to the log. `item` is the content of an appended one.
    fn write(&self, state: &mut State, item: Option<Bytes>) {
        for record in std::mem::take(&mut state.pending.records) {
            let shared = Arc::clone(&self.shared);
            let done = Box::new(move || {
                shared.state.lock().synced();
                shared.changed.notify_one();
            });
            if self.journal.write(&record, item.clone(), done).is_err() {
                state.is_closed = true;
                state.pending.abandon();
            }
        }
    }
}

/// The id of a replica in the machine, which is part of the format on disk. It is odd, and so never [`state::OWN`].
fn replica_id(name: &str) -> NodeId {
    NodeId(xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as u32 | 1)
}
