//! Tracks the part of the log that is still needed.
//!
//! A request is one batch of the log. Every span of it that waits in memory holds the request's [`Ticket`]; when the
//! last is gone, because all of its spans are in the store, the batch is settled. The contiguous prefix of settled
//! batches may be released.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// The log's batches that are settled.
#[derive(Debug)]
pub struct Positions(Mutex<Settled>);

#[derive(Debug)]
struct Settled {
    /// All batches up to this one.
    up_to: u64,
    /// Further ones.
    beyond: BTreeSet<u64>,
    /// Bytes of all batches that got a ticket.
    end_offset: u64,
}

impl Positions {
    /// Nothing is known of the log yet.
    pub fn new() -> Arc<Self> {
        Arc::new(Positions(Mutex::new(Settled {
            up_to: 0,
            beyond: BTreeSet::new(),
            end_offset: 0,
        })))
    }

    /// All batches before `first` are settled. To be called before the first ticket.
    pub fn begin(&self, first: u64) {
        self.0.lock().up_to = first.saturating_sub(1);
    }

    /// Keeps the batch `number`, of so many `bytes`, until the ticket is dropped.
    pub fn ticket(self: &Arc<Self>, number: u64, bytes: usize) -> Ticket {
        let mut settled = self.0.lock();
        let offset = settled.end_offset;
        settled.end_offset += bytes as u64;
        Ticket {
            offset,
            number,
            positions: Arc::clone(self),
        }
    }

    /// The offset of the next ticket.
    pub(crate) fn end_offset(&self) -> u64 {
        self.0.lock().end_offset
    }

    /// The last batch up to which all are settled.
    pub fn settled(&self) -> u64 {
        self.0.lock().up_to
    }

    fn settle(&self, number: u64) {
        let mut settled = self.0.lock();
        settled.beyond.insert(number);
        while settled.beyond.first() == Some(&(settled.up_to + 1)) {
            settled.beyond.pop_first();
            settled.up_to += 1;
        }
    }
}

/// Keeps a batch in the log.
#[derive(Debug)]
pub struct Ticket {
    /// Bytes of the batches before it, since the start of the process.
    pub(crate) offset: u64,
    number: u64,
    positions: Arc<Positions>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.positions.settle(self.number);
    }
}
