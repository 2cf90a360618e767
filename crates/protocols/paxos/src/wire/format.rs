//! The protobuf schema of messages, records and commands. Keys and values are opaque bytes in the application's own
//! encoding.
//!
//! The schema is proto3. A tag never changes its meaning, and a new field gets a new tag.

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Ballot {
    #[prost(uint64, tag = "1")]
    pub(crate) round: u64,
    #[prost(uint32, tag = "2")]
    pub(crate) node: u32,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Proposal {
    #[prost(message, optional, tag = "1")]
    pub(crate) ballot: Option<Ballot>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Message {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(oneof = "message::Kind", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub(crate) kind: Option<message::Kind>,
}

pub(crate) mod message {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "2")]
        Prepare(super::Ballot),
        #[prost(message, tag = "3")]
        Promised(super::Promised),
        #[prost(message, tag = "4")]
        Accept(super::Proposal),
        #[prost(message, tag = "5")]
        Accepted(super::Ballot),
        #[prost(message, tag = "6")]
        Refused(super::Refused),
        #[prost(bytes, tag = "7")]
        Decided(Bytes),
        #[prost(message, tag = "8")]
        Released(super::Released),
    }
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Promised {
    #[prost(message, optional, tag = "1")]
    pub(crate) ballot: Option<Ballot>,
    /// Absent if nothing was accepted.
    #[prost(message, optional, tag = "2")]
    pub(crate) accepted: Option<Proposal>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Refused {
    #[prost(message, optional, tag = "1")]
    pub(crate) ballot: Option<Ballot>,
    #[prost(message, optional, tag = "2")]
    pub(crate) promised: Option<Ballot>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Released {}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(oneof = "record::Kind", tags = "2, 3, 4, 5")]
    pub(crate) kind: Option<record::Kind>,
}

pub(crate) mod record {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "2")]
        Promised(super::Ballot),
        #[prost(message, tag = "3")]
        Accepted(super::Proposal),
        #[prost(bytes, tag = "4")]
        Decided(Bytes),
        /// All keys below the record's `key` are released.
        #[prost(message, tag = "5")]
        Released(super::Released),
    }
}

/// The encoding of a command in a node's event log, which records the node's inputs. This message is never sent over the
/// network.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Command {
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: Bytes,
    #[prost(oneof = "command::Kind", tags = "3, 4, 5")]
    pub(crate) kind: Option<command::Kind>,
}

pub(crate) mod command {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(bytes, tag = "3")]
        Propose(Bytes),
        #[prost(message, tag = "4")]
        Read(super::Read),
        #[prost(message, tag = "5")]
        Release(super::Released),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Read {}
