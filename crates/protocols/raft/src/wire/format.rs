//! The protobuf (proto3) schema of Raft's messages and records. Commands are opaque bytes in the application's own
//! encoding.
//!
//! A tag must never change its meaning, so a new field gets a new tag.

use quorate_replicated::wire::format::{Entry, Part, Position};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Message {
    #[prost(
        oneof = "message::Kind",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12"
    )]
    pub(crate) kind: Option<message::Kind>,
}

pub(crate) mod message {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "1")]
        RequestPreVote(super::RequestVote),
        #[prost(message, tag = "2")]
        PreVoted(super::Voted),
        #[prost(message, tag = "3")]
        RequestVote(super::RequestVote),
        #[prost(message, tag = "4")]
        Voted(super::Voted),
        /// An encoded [`Append`](super::Append).
        #[prost(bytes, tag = "5")]
        Append(bytes::Bytes),
        #[prost(message, tag = "6")]
        Appended(super::Appended),
        #[prost(message, tag = "7")]
        Conflicted(super::Conflicted),
        #[prost(message, tag = "8")]
        Install(super::Install),
        #[prost(message, tag = "9")]
        Installing(super::Installing),
        #[prost(message, tag = "10")]
        HandOver(super::HandOver),
        #[prost(message, tag = "11")]
        Lease(super::Lease),
        #[prost(message, tag = "12")]
        Promised(super::Lease),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Lease {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct RequestVote {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) last: Option<Position>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Voted {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(bool, tag = "2")]
    pub(crate) granted: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Append {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) prev: Option<Position>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) entries: Vec<Entry>,
    #[prost(uint64, tag = "4")]
    pub(crate) commit: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) round: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Appended {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) matched: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) round: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Conflicted {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) refused: u64,
    #[prost(message, optional, tag = "3")]
    pub(crate) hint: Option<Position>,
    #[prost(uint64, tag = "4")]
    pub(crate) round: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Install {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) part: Option<Part>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Installing {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) at: Option<Position>,
    #[prost(uint64, tag = "3")]
    pub(crate) next: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct HandOver {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) to: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(oneof = "record::Kind", tags = "1, 2, 3, 4, 5")]
    pub(crate) kind: Option<record::Kind>,
}

pub(crate) mod record {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "1")]
        Vote(super::Vote),
        /// An encoded [`Splice`](super::Splice).
        #[prost(bytes, tag = "2")]
        Append(bytes::Bytes),
        #[prost(message, tag = "3")]
        SnapshotBegun(super::SnapshotBegun),
        #[prost(message, tag = "4")]
        SnapshotPart(super::Part),
        #[prost(message, tag = "5")]
        SnapshotComplete(super::SnapshotComplete),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct SnapshotBegun {
    #[prost(message, optional, tag = "1")]
    pub(crate) at: Option<Position>,
    #[prost(bool, tag = "2")]
    pub(crate) own: bool,
    #[prost(uint64, tag = "3")]
    pub(crate) term: u64,
    /// The vote is absent if the node has not voted in the term.
    #[prost(uint32, optional, tag = "4")]
    pub(crate) vote: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct SnapshotComplete {}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Vote {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    /// The vote is absent if the node has not voted in the term.
    #[prost(uint32, optional, tag = "2")]
    pub(crate) vote: Option<u32>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Splice {
    #[prost(uint64, tag = "1")]
    pub(crate) after: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) entries: Vec<Entry>,
}
