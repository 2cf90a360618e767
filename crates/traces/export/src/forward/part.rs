//! The payload of one request: some traces, or a part of one.

use bytes::{Bytes, BytesMut};

use crate::queue::Record;
use crate::split;

/// A trace, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) bytes: Bytes,
    /// The batch of its record in the queue. Of the parts of a record only the last has it: they are sent in order.
    pub(crate) batch: Option<u64>,
}

impl Part {
    /// All of a record.
    pub(crate) fn of(record: Record) -> Self {
        Part {
            bytes: record.bytes,
            batch: Some(record.batch),
        }
    }

    /// Splits this part into parts of about `limit` bytes at most.
    pub(crate) fn divided(&self, limit: usize) -> Vec<Part> {
        let parts = split::parts(&self.bytes, limit).into_iter();
        let mut parts: Vec<Part> = parts.map(|bytes| Part { bytes, batch: None }).collect();
        if let Some(last) = parts.last_mut() {
            last.batch = self.batch;
        }
        parts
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
    if let [part] = &parts[..] {
        let divided = part.divided(part.bytes.len() / 2);
        if divided.len() < 2 {
            return Err(parts);
        }
        parts = divided;
    }
    let second = parts.split_off(parts.len() / 2);
    Ok([parts, second])
}
