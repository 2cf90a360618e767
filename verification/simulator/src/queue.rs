//! The events to come, in the order in which they happen.

use crate::Time;
use quorate_machine::Machine;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Something that happens at its time.
pub(crate) enum What<M: Machine> {
    Deliver(Delivery<M>),
    /// Node, client, command.
    Command(usize, usize, M::Command),
    Client(usize),
    /// A node's turn, if it is still in this life.
    Turn(usize, u32),
    /// A node looks at its timers.
    Wake(usize, u32),
    /// A sync is over.
    Synced(usize, u32),
    Begin(usize),
    End(usize),
    /// A node that has lost its disk asks the others.
    Learn(usize),
    Probe,
}

/// A message between two nodes, by their positions.
#[derive(Clone)]
pub(crate) struct Delivery<M: Machine> {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// The number of disks that sender and receiver had lost together when it was sent.
    pub(crate) disks: u32,
    pub(crate) message: M::Message,
    /// The number of the event in which it was sent.
    pub(crate) sent_in: u64,
}

/// Events by their times; those of the same moment in the order in which they were scheduled.
pub(crate) struct Queue<M: Machine> {
    /// The time, the number and the slot of each event. Events are large, so the heap does not move them.
    order: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<What<M>>>,
    free_slots: Vec<usize>,
    /// The number of the latest event.
    sequence: u64,
}

/// The low bits of a key are its slot, and the others of its lower half are its number.
const SLOT_BITS: u32 = 28;

impl<M: Machine> Queue<M> {
    pub(crate) fn new() -> Self {
        Queue {
            order: BinaryHeap::new(),
            slots: Vec::new(),
            free_slots: Vec::new(),
            sequence: 0,
        }
    }

    pub(crate) fn push(&mut self, at: Time, what: What<M>) {
        self.sequence += 1;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(what);
        let fits = slot >> SLOT_BITS == 0 && self.sequence >> (u64::BITS - SLOT_BITS) == 0;
        assert!(fits, "a run has too many events");
        let low = self.sequence << SLOT_BITS | slot as u64;
        self.order
            .push(Reverse(u128::from(at.0) << u64::BITS | u128::from(low)));
    }

    /// Whether a message or a command is on its way.
    pub(crate) fn has_traffic(&self) -> bool {
        let mut events = self.slots.iter().flatten();
        events.any(|what| matches!(what, What::Deliver(_) | What::Command(..)))
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Time> {
        self.order.peek().map(|Reverse(key)| time_of(*key))
    }

    pub(crate) fn pop(&mut self) -> Option<(Time, What<M>)> {
        let Reverse(key) = self.order.pop()?;
        let slot = key as usize % (1 << SLOT_BITS);
        self.free_slots.push(slot);
        Some((time_of(key), self.slots[slot].take()?))
    }
}

#[inline]
fn time_of(key: u128) -> Time {
    Time((key >> u64::BITS) as u64)
}
