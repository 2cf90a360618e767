//! The payload of one request: some traces, or a part of one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};

use crate::queue::Record;
use crate::split;

/// A trace, or a part of one.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) bytes: Bytes,
    /// The batch of its record in the queue.
    batch: u64,
    /// The number of the record's parts that are not settled. They may be settled in any order.
    unsettled: Arc<AtomicUsize>,
}

impl Part {
    /// All of a record.
    pub(crate) fn of(record: Record) -> Self {
        Part {
            bytes: record.bytes,
            batch: record.batch,
            unsettled: Arc::new(AtomicUsize::new(1)),
        }
    }

    /// Splits this part into parts of about `limit` bytes at most.
    pub(crate) fn divided(self, limit: usize) -> Vec<Part> {
        let messages = split::parts(&self.bytes, limit);
        self.unsettled
            .fetch_add(messages.len() - 1, Ordering::AcqRel);
        let part = |bytes| Part {
            bytes,
            batch: self.batch,
            unsettled: Arc::clone(&self.unsettled),
        };
        messages.into_iter().map(part).collect()
    }

    pub(crate) fn can_be_halved(&self) -> bool {
        split::parts(&self.bytes, self.bytes.len() / 2).len() > 1
    }

    /// Marks this part as done, which must happen only once. Returns the record's batch if no other part is left.
    pub(crate) fn settle(&self) -> Option<u64> {
        (self.unsettled.fetch_sub(1, Ordering::AcqRel) == 1).then_some(self.batch)
    }
}

/// Bytes of all of them.
pub(crate) fn length(parts: &[Part]) -> usize {
    parts.iter().map(|part| part.bytes.len()).sum()
}

/// One message of several: protobuf joins what is repeated when messages are.
pub(crate) fn joined(parts: &[Part]) -> Bytes {
    if let [part] = parts {
        return part.bytes.clone();
    }
    let mut message = BytesMut::with_capacity(length(parts));
    for part in parts {
        message.extend_from_slice(&part.bytes);
    }
    message.freeze()
}

/// The first half and the second, or all of it if that is a single span.
pub(crate) fn halves(mut parts: Vec<Part>) -> Result<[Vec<Part>; 2], Vec<Part>> {
    if parts.len() == 1 {
        let part = parts.remove(0);
        let half = part.bytes.len() / 2;
        parts = part.divided(half);
    }
    if parts.len() < 2 {
        return Err(parts);
    }
    let second = parts.split_off(parts.len() / 2);
    Ok([parts, second])
}
