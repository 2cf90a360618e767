//! Records that are too long for the log are split by their encoded length, which a machine does not know.
//!
//! A record holds at most 16 MiB, and a message 8 MiB. Raft, Multi-Paxos and ZAB batch entries by `StateMachine::size_bytes`.
//! If a command owns memory and that function has its default, they count the bytes that the command feeds to a hasher. Both
//! are only estimates. The pieces of a record become durable together, and a replay splits in the same way.
//!
//! The records of one step are one batch of at most 65 MiB. A snapshot rewrites the entries that follow it, so it does not
//! begin while they have more than 32 MiB.

use crate::edge::DrivenMachine;
use bytes::{Bytes, BytesMut};
use quorate_transport::Wire;

/// The default of `quorate_storage::Options::max_record_bytes`. A replay must split as the driver did, so the limit
/// does not depend on the log's configuration.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// Returns the bytes of `record` as a slice of the empty `block`, or its halves if it is too long and has any. `cause` is
/// the message that is being stepped, or empty.
pub(crate) fn encode_or_split<M: DrivenMachine>(
    record: &M::Record,
    cause: &Bytes,
    block: &mut BytesMut,
) -> Result<Bytes, [M::Record; 2]> {
    record.encode_from(cause, block);
    if block.len() > RECORD_BYTES_MAX
        && let Some(halves) = M::split_record(record)
    {
        block.clear();
        return Err(halves);
    }
    Ok(block.split().freeze())
}

/// Encodes `record` as one or more records that each fit into the log.
#[doc(hidden)]
pub fn encode_record<M: DrivenMachine>(record: &M::Record) -> Vec<Bytes> {
    match encode_or_split::<M>(record, &Bytes::new(), &mut BytesMut::new()) {
        Ok(bytes) => vec![bytes],
        Err(halves) => halves.iter().flat_map(encode_record::<M>).collect(),
    }
}
