//! Snapshots: the replicated state at a position of the log, as bytes in parts.
//!
//! A part is one record, one message and one acknowledgement, so a state of any size is saved and
//! [sent](crate::transfer) beside the node's other work.

use crate::{Position, Replicated, StateMachine};
use bytes::{Buf, Bytes, BytesMut};
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The replicated state at a position of the log.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The last entry that the state reflects.
    pub at: Position,
    /// The state's bytes, as [`Replicated::save`] makes them.
    pub parts: Vec<Bytes>,
}

/// Omits the contents of the parts, which are not human-readable.
impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot at {:?}, {} parts", self.at, self.parts.len())
    }
}

/// A piece of a snapshot.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Part {
    /// The snapshot's position.
    pub at: Position,
    /// The number of the part, from 0.
    pub number: u64,
    /// Whether it is the last one.
    pub last: bool,
    /// The part's bytes.
    pub data: Bytes,
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = if self.last { ", the last" } else { "" };
        write!(f, "part {} of {:?}{last}", self.number, self.at)
    }
}

impl Snapshot {
    /// The part with this number, from 0.
    pub fn part(&self, number: u64) -> Option<Part> {
        let data = self.parts.get(usize::try_from(number).ok()?)?.clone();
        Some(Part {
            at: self.at,
            number,
            last: number + 1 == self.parts.len() as u64,
            data,
        })
    }

    /// All parts, in order.
    pub fn all_parts(&self) -> impl Iterator<Item = Part> {
        (0..).map_while(|number| self.part(number))
    }

    /// The total length of the parts.
    pub fn size_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    /// Adds the part if it is the next one, and returns whether it is.
    pub fn add(&mut self, part: &Part) -> bool {
        let next = part.at == self.at && part.number == self.parts.len() as u64;
        if next {
            self.parts.push(part.data.clone());
        }
        next
    }
}

/// A copy of the replicated state. It is not hashed, because its log position determines it and hashing a large state
/// is slow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateCopy<S: StateMachine>(pub Box<Replicated<S>>);

impl<S: StateMachine> Hash for StateCopy<S> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The snapshots on a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Saved {
    /// The snapshot that the log follows.
    pub snapshot: Option<Arc<Snapshot>>,
    /// A snapshot that is still being written. It is discarded at a restart.
    incoming: Option<Arc<Snapshot>>,
}

impl Saved {
    /// Begins a snapshot, and discards an incomplete one.
    pub fn begin(&mut self, at: Position) {
        let parts = Vec::new();
        self.incoming = Some(Arc::new(Snapshot { at, parts }));
    }

    /// Adds the next part to the snapshot that has begun. Any other part is ignored.
    pub fn add(&mut self, part: &Part) {
        if let Some(incoming) = &mut self.incoming {
            Arc::make_mut(incoming).add(part);
        }
    }

    /// Replaces the stored snapshot by the one that has begun, and returns its position.
    pub fn complete(&mut self) -> Option<Position> {
        self.snapshot = Some(self.incoming.take()?);
        self.snapshot.as_ref().map(|snapshot| snapshot.at)
    }
}

/// The functions that encode and decode an application's state, supplied by [`StateMachine::snapshots`].
///
/// Equal states must have equal bytes. Later versions must read the bytes of earlier ones.
pub struct SnapshotFormat<S: StateMachine> {
    /// Appends the bytes of a state. Runs on a thread of its own.
    pub save: fn(&S, &mut BytesMut),
    /// Decodes a state; `None` if the bytes are invalid. They come in pieces, which
    /// `bytes.copy_to_bytes(bytes.remaining())` joins.
    pub load: fn(&mut dyn Buf) -> Option<S>,
    /// Appends the bytes of an answer: sessions keep their last one.
    pub save_response: fn(&S::Response, &mut BytesMut),
    /// Decodes a response; `None` if the bytes are invalid.
    pub load_response: fn(Bytes) -> Option<S::Response>,
}

#[cfg(feature = "wire")]
impl<S> SnapshotFormat<S>
where
    S: StateMachine<Response: quorate_wire::Wire> + quorate_wire::Wire,
{
    /// The format that uses the `Wire` encodings of the state and its responses.
    pub fn by_wire() -> Self {
        use quorate_wire::Wire;
        SnapshotFormat {
            save: S::encode,
            load: |bytes| S::decode(bytes.copy_to_bytes(bytes.remaining())).ok(),
            save_response: S::Response::encode,
            load_response: |bytes| S::Response::decode(bytes).ok(),
        }
    }
}
