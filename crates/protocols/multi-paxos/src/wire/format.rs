//! The protobuf (proto3) form of messages and records. A tag never changes its meaning, and a new field gets a new one.

use bytes::Bytes;
use quorate_replicated::wire::format::{Entry, Part};

/// The entries have no terms of their own.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Run {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) after: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) values: Vec<Entry>,
}

/// A ballot with a slot, whose meaning depends on the kind of message or record.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Mark {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) slot: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Promise {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) after: u64,
    /// Each is an encoded [`Run`].
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) votes: Vec<Bytes>,
    #[prost(bool, tag = "4")]
    pub(crate) has_more: bool,
}

/// Also the record of the votes, without a round.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Accept {
    /// An encoded [`Run`].
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub(crate) run: Option<Bytes>,
    #[prost(uint64, tag = "2")]
    pub(crate) chosen: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) round: u64,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Accepted {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) after: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) last: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) through: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) round: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Install {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) part: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(crate) struct Installing {
    #[prost(uint64, tag = "1")]
    pub(crate) ballot: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) at: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) next: u64,
}

/// The tags differ from those of Raft, so that neither protocol decodes the other's messages.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Message {
    #[prost(oneof = "MessageKind", tags = "41, 42, 43, 44, 45, 46, 47, 48, 49")]
    pub(crate) kind: Option<MessageKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum MessageKind {
    #[prost(message, tag = "41")]
    PreVote(Mark),
    #[prost(uint64, tag = "42")]
    PreVoted(u64),
    #[prost(message, tag = "43")]
    Prepare(Mark),
    #[prost(message, tag = "44")]
    Promise(Promise),
    #[prost(message, tag = "45")]
    Accept(Accept),
    #[prost(message, tag = "46")]
    Accepted(Accepted),
    #[prost(uint64, tag = "47")]
    Rejected(u64),
    #[prost(message, tag = "48")]
    Install(Install),
    #[prost(message, tag = "49")]
    Installing(Installing),
}

/// The tags differ from those of Raft, so that neither protocol decodes the other's records.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(oneof = "RecordKind", tags = "41, 42, 43, 44, 45")]
    pub(crate) kind: Option<RecordKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum RecordKind {
    #[prost(message, tag = "41")]
    Promised(Mark),
    #[prost(message, tag = "42")]
    Accepted(Accept),
    #[prost(uint64, tag = "43")]
    SnapshotBegun(u64),
    #[prost(message, tag = "44")]
    SnapshotPart(Part),
    #[prost(message, tag = "45")]
    SnapshotComplete(()),
}
