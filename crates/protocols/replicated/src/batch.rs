//! Batching and flow control: how much may wait at a leader, and how much fits into a message, a record or a step.

use crate::{Config, Entry, Index, Payload, Snapshot, StateMachine};
use std::hash::{Hash, Hasher};

/// The maximum number of entries applied in one step. It covers all entries that can be in flight, so a larger backlog
/// occurs only after a start. Applying that backlog in one step could delay a leader's heartbeats and cause an
/// election.
pub const APPLIED_MAX: usize = 16 * 1024;

/// The most bytes of commands that a follower has not acknowledged, as a multiple of [`Config::batch_bytes`].
pub const WINDOW_BATCHES: usize = 16;

/// The most bytes of a log and its snapshot that are rewritten in one step.
const REWRITTEN_BYTES_MAX: usize = 16 << 20;

/// The most bytes of entries that any other step writes. The records of a step are one atomic batch of the log, which
/// holds twice as much.
const STEP_BYTES_MAX: usize = 32 << 20;

/// The approximate size of a stored entry without its command.
const ENTRY_BYTES: usize = 64;

/// The size of the command in a payload, by [`StateMachine::size_bytes`]. If that omits memory which the command owns,
/// as its default does, the size is estimated by the number of bytes that the command feeds to a hasher.
pub fn payload_bytes<S: StateMachine>(payload: &Payload<S::Command>) -> usize {
    match payload {
        Payload::Write { command, .. } => {
            let stated = S::size_bytes(command);
            if !std::mem::needs_drop::<S::Command>() || stated != size_of_val(command) {
                return stated;
            }
            let mut counter = ByteCounter(0);
            command.hash(&mut counter);
            stated.max(counter.0)
        }
        Payload::Noop | Payload::Open { .. } | Payload::Members(_) => 0,
    }
}

/// A hasher that only counts its input, so a long string costs no more than a short one.
struct ByteCounter(usize);

impl Hasher for ByteCounter {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = self.0.saturating_add(bytes.len());
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// The total size of the commands in `entries`.
pub fn size_bytes<'a, S: StateMachine>(
    entries: impl IntoIterator<Item = &'a Entry<S::Command>>,
) -> usize {
    let sizes = entries
        .into_iter()
        .map(|entry| payload_bytes::<S>(&entry.payload));
    sizes.fold(0, usize::saturating_add)
}

/// Copies as many entries as one message or record may carry, and at most `room`.
pub fn take<'a, S: StateMachine>(
    config: &Config<S>,
    entries: impl Iterator<Item = &'a Entry<S::Command>>,
    room: usize,
) -> Vec<Entry<S::Command>> {
    let fitting = take_by(config, entries, room, |entry| {
        payload_bytes::<S>(&entry.payload)
    });
    fitting.cloned().collect()
}

/// [`take`] for items of any type, whose commands have `size` bytes. The first item fits whatever its size.
pub fn take_by<S: StateMachine, T>(
    config: &Config<S>,
    items: impl Iterator<Item = T>,
    room: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = T> {
    let (mut bytes, bytes_max) = (0_usize, config.batch_bytes);
    let fitting = items.take(room.min(config.batch_entries)).enumerate();
    let fitting = fitting.take_while(move |(position, item)| {
        bytes = bytes.saturating_add(size(item));
        *position == 0 || bytes <= bytes_max
    });
    fitting.map(|(_, item)| item)
}

/// Splits the `items` that follow the index `after` into two halves, each with the index before it. `None` if there are
/// fewer than two. For [`Machine::split_record`](quorate_machine::Machine::split_record).
pub fn halve<T: Clone>(after: Index, items: &[T]) -> Option<[(Index, Vec<T>); 2]> {
    let (first, second) = items.split_at(items.len() / 2);
    let between = after.plus(first.len());
    (!first.is_empty()).then(|| [(after, first.to_vec()), (between, second.to_vec())])
}

/// Whether a log is small enough for [`Machine::compact`](quorate_machine::Machine::compact) to rewrite it in one step.
pub fn is_small_log<'a, S: StateMachine>(
    snapshot: Option<&Snapshot>,
    payloads: impl Iterator<Item = &'a Payload<S::Command>>,
) -> bool {
    let room = REWRITTEN_BYTES_MAX.checked_sub(snapshot.map_or(0, Snapshot::size_bytes));
    room.is_some_and(|room| fit::<S>(payloads, room))
}

/// Whether one step can write `payloads` again, as the beginning of a snapshot does with the entries that follow it.
pub fn fit_one_step<'a, S: StateMachine>(
    payloads: impl Iterator<Item = &'a Payload<S::Command>>,
) -> bool {
    fit::<S>(payloads, STEP_BYTES_MAX)
}

fn fit<'a, S: StateMachine>(
    mut payloads: impl Iterator<Item = &'a Payload<S::Command>>,
    room: usize,
) -> bool {
    let subtract = |room: usize, payload| {
        room.checked_sub(ENTRY_BYTES.saturating_add(payload_bytes::<S>(payload)))
    };
    payloads.try_fold(room, subtract).is_some()
}

/// The proposals that a leader has queued in this turn. Together they become one record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposals<S: StateMachine> {
    payloads: Vec<Payload<S::Command>>,
    bytes: usize,
}

impl<S: StateMachine> Default for Proposals<S> {
    fn default() -> Self {
        Proposals {
            payloads: Vec::new(),
            bytes: 0,
        }
    }
}

impl<S: StateMachine> Proposals<S> {
    /// A queue with the no-op that begins a term.
    pub fn noop() -> Self {
        Proposals {
            payloads: vec![Payload::Noop],
            bytes: 0,
        }
    }

    /// Queues a proposal. Returns false, and drops it, if the queue is full.
    #[must_use]
    pub fn offer(&mut self, config: &Config<S>, payload: Payload<S::Command>) -> bool {
        let bytes = self.bytes.saturating_add(payload_bytes::<S>(&payload));
        let is_full = self.payloads.len() >= config.max_waiting
            || (bytes > config.max_waiting_bytes.min(STEP_BYTES_MAX) && !self.payloads.is_empty());
        if !is_full {
            self.bytes = bytes;
            self.payloads.push(payload);
        }
        !is_full
    }

    /// Queues one of the protocol's own proposals, whatever the limits.
    pub fn push(&mut self, payload: Payload<S::Command>) {
        self.bytes = self.bytes.saturating_add(payload_bytes::<S>(&payload));
        self.payloads.push(payload);
    }

    /// Removes all proposals, oldest first.
    pub fn drain(&mut self) -> impl Iterator<Item = Payload<S::Command>> {
        self.bytes = 0;
        self.payloads.drain(..)
    }

    /// The proposals, oldest first.
    pub fn as_slice(&self) -> &[Payload<S::Command>] {
        &self.payloads
    }

    /// Whether no proposal is queued.
    pub fn is_empty(&self) -> bool {
        self.payloads.is_empty()
    }
}
