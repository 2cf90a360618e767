//! Asynchronous replication through a durable outbox.
//!
//! A *source* accepts an item as soon as its own disk has it, and sends it to its *replicas* afterwards. Every node can
//! be both.
//!
//! - The outbox is bounded. When it is full, new items are refused; an accepted item is never dropped.
//! - One batch at a time is in flight to each replica, so a replica applies the items of a source in their order.
//! - A batch is sent again until it is acknowledged, after a pause that doubles up to a limit and has jitter.
//! - A replica remembers the last position that it has applied for each source, and drops what it gets again.
//! - An item is released when all replicas have acknowledged it.
//!
//! The machine handles only positions and sizes. Its shell writes the content of an item together with
//! [`Record::Appended`], and attaches it to [`Message::Batch`].
//!
//! A replica that crashes between [`Output::Apply`] and the record of [`Command::Applied`] is asked to apply those items
//! again, so applying must be idempotent. A source that has lost its disk must start under a new [`NodeId`], since its
//! positions begin again.

#![warn(missing_docs)]

pub mod invariants;
mod message;
mod replica;
mod source;

pub use message::{Command, Durable, Message, Output, Position, Progress, Record, Timer};

use quorate_machine::{Effects, Event, Machine, NodeId};
use std::collections::BTreeMap;

/// The replicas of a source, and the limits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The nodes that get this node's items. One that is added later begins with the first unreleased item.
    pub replicas: Vec<NodeId>,
    /// The most bytes of unreleased items. An empty outbox takes one item of any size.
    pub capacity_bytes: u64,
    /// The most unreleased items.
    pub capacity_items: usize,
    /// The most bytes in a batch of several items.
    pub batch_bytes: u64,
    /// The longest pause before the first retry, in ticks.
    pub first_pause: u32,
    /// The longest pause between retries, in ticks.
    pub longest_pause: u32,
    /// The maximum number of sources whose positions a replica remembers. At the limit, a new source evicts the one
    /// with the lowest id. A retried or delayed batch of the evicted source may then be applied again.
    pub sources_max: usize,
}

impl Config {
    /// The default limits for a source with these replicas.
    pub fn new(replicas: impl IntoIterator<Item = NodeId>) -> Self {
        Config {
            replicas: replicas.into_iter().collect(),
            capacity_bytes: 1 << 30,
            capacity_items: 1 << 22,
            batch_bytes: 2 << 20,
            first_pause: 10,
            longest_pause: 500,
            sources_max: 1024,
        }
    }
}

/// One node: a source for its replicas, and a replica for any source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Outbox {
    /// The durable state, including the records that are not synced yet.
    state: Durable,
    /// The sum of the sizes of the unreleased items.
    bytes: u64,
    /// For each replica that has not acknowledged its batch, the longest pause before the next retry.
    in_flight: BTreeMap<NodeId, u32>,
    /// For each source, the end of the batch that the application is applying.
    applying: BTreeMap<NodeId, Position>,
}

impl Outbox {
    /// The state that the disk has once all records are synced.
    pub fn state(&self) -> &Durable {
        &self.state
    }

    /// The bytes of the unreleased items.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The end of the batch from `source` that the application is applying.
    pub fn applying(&self, source: NodeId) -> Option<Position> {
        self.applying.get(&source).copied()
    }

    /// Whether `replica` has yet to acknowledge a batch.
    pub fn is_waiting_for(&self, replica: NodeId) -> bool {
        self.in_flight.contains_key(&replica)
    }

    fn persist(&mut self, record: Record, fx: &mut Effects<Self>) {
        Self::apply(&mut self.state, &record);
        fx.persist(record);
    }
}

impl Machine for Outbox {
    type Config = Config;
    type Command = Command;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Output = Output;

    fn apply(durable: &mut Durable, record: &Record) {
        match record {
            Record::Appended { position, bytes } => {
                if Some(*position) == durable.last().checked_add(1) {
                    durable.sizes.push_back(*bytes);
                }
            }
            Record::Progress(progress) => {
                let released = progress.released.saturating_sub(durable.progress.released);
                let released = released.min(durable.sizes.len() as u64);
                durable.sizes.drain(..released as usize);
                durable.progress.clone_from(progress);
            }
        }
    }

    fn start(config: &Config, durable: &Durable, fx: &mut Effects<Self>) -> Self {
        let mut outbox = Outbox {
            state: durable.clone(),
            bytes: durable.sizes.iter().copied().map(u64::from).sum(),
            in_flight: BTreeMap::new(),
            applying: BTreeMap::new(),
        };
        // A replica may have been removed from the configuration, so release the items that only it had not
        // acknowledged.
        outbox.advance(config, durable.progress.clone(), fx);
        outbox.send_to_idle(config, fx);
        outbox
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Command::Append { bytes }) => self.append(config, bytes, fx),
            Event::Command(Command::Applied { source }) => self.applied(config, source, fx),
            Event::Command(Command::Failed { source }) => drop(self.applying.remove(&source)),
            Event::Receive { from, message } => match message {
                Message::Batch { after, last } => self.receive_batch(from, after, last, fx),
                Message::Acknowledge { last } => self.acknowledged(config, from, last, fx),
            },
            Event::Timeout(Timer::Retry(replica)) => self.retry(config, replica, fx),
        }
    }

    fn backed(to: NodeId, message: &Message, sender: &Durable) -> bool {
        match *message {
            Message::Batch { last, .. } => last <= sender.last(),
            Message::Acknowledge { last } => last <= sender.applied(to),
        }
    }
}
