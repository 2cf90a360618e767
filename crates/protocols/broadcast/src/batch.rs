//! Batches of messages, and their deliveries.

use quorate_clocks::{COUNT_MAX, VectorClock};
use quorate_machine::{NodeId, Value};
use std::fmt;
use std::sync::Arc;

/// A vector clock that counts the messages of each member.
pub type Clock = VectorClock<NodeId>;

/// The content of a broadcast message. The protocol does not interpret it, but counts its size against the byte limits in
/// `Config`.
pub trait Payload: Value {
    /// The approximate size in memory, in bytes.
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
    }
}

impl Payload for u8 {}
impl Payload for u64 {}

impl Payload for String {
    fn size_bytes(&self) -> usize {
        self.len()
    }
}

impl Payload for Arc<[u8]> {
    fn size_bytes(&self) -> usize {
        self.len()
    }
}

/// Messages that one member broadcast together. They all depend on the same messages of other members. They are stored
/// atomically, and delivered consecutively.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Batch<P> {
    /// The member that broadcast the batch.
    pub sender: NodeId,
    /// The sequence number of the first message. A sender's messages are numbered from 1, without gaps.
    pub first: u64,
    /// The causes of the batch: the number of messages of each *other* member that the sender had delivered before it.
    ///
    /// Releases before 0.9 compress this vector timestamp (Singhal and Kshemkalyani 1992): they leave out the entries that
    /// have not grown since the sender's previous batch. [`Delivery::clock`] has the full timestamp in both cases.
    pub after: Clock,
    /// The messages. A batch has at least one.
    pub payloads: Box<[P]>,
}

impl<P> Batch<P> {
    /// The sequence number of the last message, or `None` if the batch is empty or its numbers are out of range.
    pub fn last(&self) -> Option<u64> {
        let more = (self.payloads.len() as u64).checked_sub(1)?;
        let last = self.first.checked_add(more)?;
        (self.first > 0 && last <= COUNT_MAX).then_some(last)
    }
}

impl<P: Payload> Batch<P> {
    /// The total size of the payloads, in bytes.
    pub fn size_bytes(&self) -> usize {
        let sizes = self.payloads.iter().map(Payload::size_bytes);
        sizes.fold(0, usize::saturating_add)
    }
}

/// Prints a batch in a short form, to keep the model checker's traces readable.
impl<P: fmt::Debug> fmt::Debug for Batch<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}{:?}", self.sender, self.first, self.payloads)?;
        match self.after.is_empty() {
            true => Ok(()),
            false => write!(f, " after {:?}", self.after),
        }
    }
}

/// A delivered batch, with its position in this member's delivery order and its vector timestamp.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Delivery<P> {
    /// The position of the first message in this member's delivery order, counted from 1. A message that is delivered
    /// again after a restart has the same position.
    pub position: u64,
    /// The full vector timestamp of the first message. It counts that message and all messages that happened before it,
    /// and is the same at every member.
    ///
    /// There are two exceptions. A [lost](crate::Output::Lost) message is certain to be counted only if the sender had
    /// delivered it since its last restore or repair. And a member that has joined, or was restored or repaired, may count
    /// too few messages for a batch that a release before 0.9 has broadcast.
    pub clock: Clock,
    /// The delivered messages.
    pub batch: Arc<Batch<P>>,
}

/// One message of a [`Delivery`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered<'a, P> {
    /// The position in this member's delivery order.
    pub position: u64,
    /// The member that broadcast the message.
    pub sender: NodeId,
    /// The sequence number among the sender's messages.
    pub sequence: u64,
    pub payload: &'a P,
}

impl<P> Delivery<P> {
    /// The position of the last message.
    pub fn last(&self) -> u64 {
        let messages = self.batch.payloads.len() as u64;
        self.position.saturating_add(messages).saturating_sub(1)
    }

    /// The delivered messages, in order.
    pub fn messages(&self) -> impl ExactSizeIterator<Item = Delivered<'_, P>> {
        let numbered = self.batch.payloads.iter().enumerate();
        numbered.map(|(at, payload)| Delivered {
            position: self.position.saturating_add(at as u64),
            sender: self.batch.sender,
            sequence: self.batch.first.saturating_add(at as u64),
            payload,
        })
    }

    /// The vector timestamp of the message with this sequence number.
    pub fn clock_of(&self, sequence: u64) -> Clock {
        let mut clock = self.clock.clone();
        clock.set(self.batch.sender, sequence);
        clock
    }
}

/// Prints a delivery in a short form, to keep the model checker's traces readable.
impl<P: fmt::Debug> fmt::Debug for Delivery<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{} {:?}", self.position, self.batch)
    }
}
