//! The protobuf messages that protocols nest in their own. A command is opaque here: the application's own encoding.
//!
//! The bytes are proto3: a tag never changes its meaning, and a new field gets a new one.

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Position {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Entry {
    #[prost(uint64, tag = "1")]
    pub(crate) term: u64,
    #[prost(oneof = "entry::Payload", tags = "2, 3, 4, 5, 6")]
    pub(crate) payload: Option<entry::Payload>,
}

pub mod entry {
    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    #[non_exhaustive]
    pub enum Payload {
        #[prost(message, tag = "2")]
        Noop(super::Noop),
        #[prost(message, tag = "3")]
        Open(super::Open),
        #[prost(message, tag = "4")]
        Write(super::Write),
        #[prost(message, tag = "5")]
        Members(super::Members),
        /// A change of [version](crate::versions).
        #[prost(message, tag = "6")]
        Version(super::Open),
    }
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Members {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) voters: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) outgoing: Vec<u32>,
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) next: Vec<u32>,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) context: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Noop {}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Open {
    #[prost(uint64, tag = "1")]
    pub(crate) nonce: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) limit: u32,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Write {
    #[prost(uint64, tag = "1")]
    pub(crate) session: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) sequence: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) command: Bytes,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
#[non_exhaustive]
pub struct Part {
    #[prost(message, optional, tag = "1")]
    pub(crate) at: Option<Position>,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    #[prost(bool, tag = "3")]
    pub(crate) last: bool,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}
