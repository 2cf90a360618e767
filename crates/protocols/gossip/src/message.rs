//! Messages between replicas, durable records and timers.

use crate::{Actor, Dot, Token, Version};
use bytes::Bytes;
use quorate_clocks::HybridTime;
use quorate_machine::NodeId;

/// A version in a delta.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Item {
    /// The key.
    pub key: Bytes,
    /// The version.
    pub version: Version,
    /// The dots of the sender's other versions of the key. Any further version that the sender has seen was replaced.
    pub siblings: Vec<Dot>,
}

impl Item {
    /// Returns an item with these parts.
    pub fn new(key: Bytes, version: Version, siblings: Vec<Dot>) -> Self {
        Item {
            key,
            version,
            siblings,
        }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.version.content.size_bytes(&self.key) + size_of_val(self.siblings.as_slice())
    }
}

/// The description of a delta, which consists of the sender's versions that `base` does not cover.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Delta {
    /// The writes that the receiver must already have. If it is empty, the delta is the sender's whole state.
    pub base: Token,
    /// The sender's vector.
    pub vector: Token,
    /// Covers every tombstone that the sender has purged.
    pub purged: Token,
}

impl Delta {
    /// Returns a description with these parts.
    pub fn new(base: Token, vector: Token, purged: Token) -> Self {
        Delta {
            base,
            vector,
            purged,
        }
    }

    /// Returns whether the delta has all versions of its sender, so that a missing one was replaced or deleted.
    pub fn is_whole(&self) -> bool {
        self.base.is_empty()
    }

    /// Returns whether the delta has every change that a replica with `vector` lacks.
    pub fn applies_to(&self, vector: &Token) -> bool {
        self.is_whole() || (vector.covers(&self.base) && vector.covers(&self.purged))
    }
}

/// Consecutive versions of a delta, in the order of their dots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Part {
    /// The delta.
    pub delta: Delta,
    /// The last dot of the previous part, or `None` in the first part.
    pub after: Option<Dot>,
    /// The versions.
    pub items: Vec<Item>,
    /// Whether this part completes the delta.
    pub is_last: bool,
}

impl Part {
    /// Returns a part with these fields.
    pub fn new(delta: Delta, after: Option<Dot>, items: Vec<Item>, is_last: bool) -> Self {
        Part {
            delta,
            after,
            items,
            is_last,
        }
    }

    /// Returns whether a correct replica can have sent this part.
    pub(crate) fn is_valid(&self) -> bool {
        let vector = &self.delta.vector;
        let dots = || self.items.iter().map(|item| item.version.dot);
        let positions = self.after.into_iter().chain(dots());
        vector.covers(&self.delta.purged)
            && (self.is_last || !self.items.is_empty())
            && dots().all(|dot| dot.count > 0 && vector.contains(dot))
            && positions.is_sorted_by(|one, next| one < next)
    }
}

/// A message between replicas. Each has its sender's vector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Message {
    /// Starts an exchange: a receiver that is behind pulls, and one that is ahead answers with its own digest.
    Digest(Token),
    /// Requests the writes that `vector` does not cover.
    Pull {
        /// The sender's vector.
        vector: Token,
        /// The delta of which the sender has some parts, and the last dot that it has received.
        resume: Option<Box<(Delta, Dot)>>,
    },
    /// Answers a pull, or pushes new writes.
    Part(Part),
    /// Confirms a delta. It is not answered.
    Ack(Token),
}

impl Message {
    /// Returns the writes that the sender has on its disk.
    pub fn vector(&self) -> &Token {
        match self {
            Message::Digest(vector) | Message::Pull { vector, .. } | Message::Ack(vector) => vector,
            Message::Part(part) => &part.delta.vector,
        }
    }
}

/// A timer of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Timer {
    /// Sends digests and purges tombstones, periodically.
    Round,
    /// Pushes the writes of this turn together.
    Push,
    /// Gives up a pull that is not answered.
    Pull,
    /// Continues a purge that was too large for one step.
    Purge,
}

/// A durable change of a [`Store`](crate::Store).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Record {
    /// Sets the actor of this disk. It precedes that actor's first write.
    Actor(Actor),
    /// Applies a local write, which replaces all versions of its key but the listed siblings.
    Write {
        /// The key.
        key: Bytes,
        /// The new version.
        version: Version,
        /// The versions of the key that stay.
        siblings: Vec<Dot>,
    },
    /// Keeps a part of a delta aside until the delta is complete.
    Stage {
        /// The sender.
        from: NodeId,
        /// The versions.
        items: Vec<Item>,
    },
    /// Drops the staged parts of a peer.
    Discard {
        /// The peer.
        from: NodeId,
    },
    /// Applies a complete delta.
    Merge {
        /// The delta.
        delta: Delta,
        /// The peer whose staged parts belong to the delta, if it has several parts.
        staged: Option<NodeId>,
        /// The versions of the last part.
        items: Vec<Item>,
    },
    /// Removes tombstones.
    Purge(Vec<Dot>),
    /// Notes how many of this actor's writes all members have confirmed, which bounds the lag after a restart.
    Replicated(u64),
    /// Begins a compaction with everything but the versions.
    Header {
        /// The actor of this disk.
        actor: Option<Actor>,
        /// The replica's vector.
        vector: Token,
        /// Covers the purged tombstones.
        purged: Token,
        /// The latest timestamp.
        clock: HybridTime,
        /// See [`Record::Replicated`].
        replicated: u64,
    },
    /// Continues a compaction: these are exactly the versions from `after` to the last item.
    Versions {
        /// The last dot of the previous record, or `None` in the first.
        after: Option<Dot>,
        /// The versions, in the order of their dots.
        items: Vec<Item>,
        /// Whether the range extends beyond the last item, over all remaining dots.
        is_last: bool,
    },
}
