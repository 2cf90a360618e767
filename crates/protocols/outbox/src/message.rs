//! The commands, messages, records and outputs of the machine.

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of an item at its source, from 1.
pub type Position = u64;

/// A request from the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Command {
    /// Adds an item. The answer is [`Output::Accepted`] or [`Output::Full`].
    Append {
        /// The item's size.
        bytes: u32,
    },
    /// The items of the latest [`Output::Apply`] for this source have taken effect durably.
    Applied {
        /// The source.
        source: NodeId,
    },
    /// The items of the latest [`Output::Apply`] for this source could not all be applied. They will arrive again.
    Failed {
        /// The source.
        source: NodeId,
    },
}

/// A message between a source and a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Message {
    /// Consecutive items, from a source.
    Batch {
        /// The position before the first item. The replica has acknowledged it, or it was released before the replica
        /// was added.
        after: Position,
        /// The position of the last item.
        last: Position,
    },
    /// The replica has applied all items up to a position.
    Acknowledge {
        /// That position.
        last: Position,
    },
}

/// The timers of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Timer {
    /// The replica has not acknowledged its batch.
    Retry(NodeId),
}

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Record {
    /// An item was added. The record is no longer needed once the item is released.
    Appended {
        /// The item's position.
        position: Position,
        /// The item's size.
        bytes: u32,
    },
    /// Replaces the previous record of this kind.
    Progress(Progress),
}

/// A node's replication progress, both as a source and as a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// All replicas have the items up to this position.
    pub released: Position,
    /// The positions of the replicas that are ahead of `released`.
    pub acknowledged: BTreeMap<NodeId, Position>,
    /// The last position that this node has applied, for each source.
    pub applied: BTreeMap<NodeId, Position>,
}

/// The state that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    pub(crate) progress: Progress,
    /// The sizes of the unreleased items, oldest first.
    pub(crate) sizes: VecDeque<u32>,
}

impl Durable {
    /// The latest [`Record::Progress`].
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The position of the newest item; 0 before the first.
    pub fn last(&self) -> Position {
        self.progress
            .released
            .saturating_add(self.sizes.len() as u64)
    }

    /// The position up to which `replica` has acknowledged the items, or the released position if that is higher.
    pub fn acknowledged(&self, replica: NodeId) -> Position {
        let ahead = self.progress.acknowledged.get(&replica);
        ahead.copied().unwrap_or(self.progress.released)
    }

    /// The last position of `source` that this node has applied.
    pub fn applied(&self, source: NodeId) -> Position {
        self.progress.applied.get(&source).copied().unwrap_or(0)
    }

    /// The sizes of the unreleased items after a position.
    pub fn sizes_after(&self, position: Position) -> impl Iterator<Item = u64> + '_ {
        let skipped = position.saturating_sub(self.progress.released);
        let skipped = skipped.min(self.sizes.len() as u64) as usize;
        self.sizes.range(skipped..).copied().map(u64::from)
    }
}

/// An output to the application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Output {
    /// The item at this position is on disk, and will reach every replica that keeps answering.
    Accepted(Position),
    /// The item was refused, because the outbox is full. This output does not wait for the disk.
    Full,
    /// The contents of the items up to this position may be deleted. A crash can suppress this output, so the shell
    /// reads [`Progress::released`] at each start.
    Released(Position),
    /// Asks the application to apply items of the batch that has just arrived, in order, and then to answer with
    /// [`Command::Applied`] or [`Command::Failed`]. This output does not wait for the disk.
    Apply {
        /// The source of the items.
        source: NodeId,
        /// The position before the first item to apply.
        after: Position,
        /// The position of the last item to apply.
        last: Position,
    },
}
