//! The protobuf (proto3) schema of the messages and durable records. Payloads are opaque bytes in the application's own
//! encoding.
//!
//! For compatibility, a tag never changes its meaning, and a new field gets a new tag.

use bytes::Bytes;

/// A vector clock as two lists of equal length. The count of a member that is not listed is zero.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Clock {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) members: Vec<u32>,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) counts: Vec<u64>,
}

/// Messages of one sender, with consecutive sequence numbers that begin at `first`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Batch {
    #[prost(uint32, tag = "1")]
    pub(crate) sender: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) first: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) after: Option<Clock>,
    /// The length of each payload in bytes. The field `payloads` has all payloads, concatenated. This layout lets the
    /// decoder split them without parsing them, and without one allocation per payload.
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) sizes: Vec<u32>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) payloads: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Message {
    #[prost(oneof = "message::Kind", tags = "1, 2, 3, 4")]
    pub(crate) kind: Option<message::Kind>,
}

pub(crate) mod message {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "1")]
        Update(super::Update),
        #[prost(message, tag = "2")]
        Offer(super::Clock),
        #[prost(message, tag = "3")]
        Ask(super::Clock),
        #[prost(message, tag = "4")]
        Supply(super::Supply),
    }
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Update {
    #[prost(message, optional, tag = "1")]
    pub(crate) holds: Option<Clock>,
    /// The sender's new batch. This field is absent if the update is only an acknowledgement.
    #[prost(message, optional, tag = "2")]
    pub(crate) news: Option<Batch>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Supply {
    #[prost(message, optional, tag = "1")]
    pub(crate) holds: Option<Clock>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) batches: Vec<Batch>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(message, repeated, tag = "1")]
    pub(crate) batches: Vec<Batch>,
    #[prost(message, optional, tag = "2")]
    pub(crate) floor: Option<Clock>,
    #[prost(uint64, tag = "3")]
    pub(crate) consumed: u64,
    /// For each sender, the vector timestamp that summarises the batches that compaction has removed. An entry whose clock
    /// counts its own sender is a return (`lost.rs`).
    #[prost(message, repeated, tag = "4")]
    pub(crate) causes: Vec<Causes>,
    #[prost(message, optional, tag = "5")]
    pub(crate) lost: Option<Clock>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Causes {
    #[prost(uint32, tag = "1")]
    pub(crate) sender: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) clock: Option<Clock>,
}
