//! The protobuf schema of messages, records, commands and timers. Work is opaque bytes in the resource's own encoding.
//!
//! The schema is proto3. A tag never changes its meaning, and a new field gets a new tag.

use bytes::Bytes;

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Txn {
    #[prost(uint32, tag = "1")]
    pub(crate) coordinator: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) number: u64,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Message {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    #[prost(oneof = "message::Kind", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10")]
    pub(crate) kind: Option<message::Kind>,
}

pub(crate) mod message {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "2")]
        Prepare(super::Prepare),
        /// Whether the vote is yes.
        #[prost(bool, tag = "3")]
        Voted(bool),
        /// Whether to commit.
        #[prost(bool, tag = "4")]
        Decided(bool),
        #[prost(message, tag = "5")]
        Acknowledged(super::Nothing),
        #[prost(message, tag = "6")]
        Forget(super::Nothing),
        #[prost(message, tag = "7")]
        Inquire(super::Nothing),
        /// Whether to commit.
        #[prost(bool, tag = "8")]
        Answered(bool),
        /// For a `Release`, the field `txn` of the enclosing `Message` is the earliest transaction that may still be open.
        #[prost(message, tag = "9")]
        Release(super::Nothing),
        /// An encoded Paxos message, whose key is the transaction and whose value is whether to commit.
        #[prost(bytes, tag = "10")]
        Consensus(Bytes),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Nothing {}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Prepare {
    #[prost(uint32, repeated, tag = "1")]
    pub(crate) participants: Vec<u32>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) work: Bytes,
    #[prost(bool, tag = "3")]
    pub(crate) non_blocking: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Record {
    #[prost(oneof = "record::Kind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9")]
    pub(crate) kind: Option<record::Kind>,
}

pub(crate) mod record {
    use bytes::Bytes;

    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(uint64, tag = "1")]
        Epoch(u64),
        #[prost(message, tag = "2")]
        Committed(super::Committed),
        #[prost(message, tag = "3")]
        Ended(super::Ended),
        #[prost(message, tag = "4")]
        Voted(super::Voted),
        #[prost(message, tag = "5")]
        Refused(super::Txn),
        #[prost(message, tag = "6")]
        Decided(super::Decided),
        #[prost(message, tag = "7")]
        Forgotten(super::Txn),
        #[prost(message, tag = "8")]
        Abandoned(super::Txn),
        /// An encoded Paxos record.
        #[prost(bytes, tag = "9")]
        Consensus(Bytes),
    }
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Committed {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    #[prost(uint64, tag = "2")]
    pub(crate) request: u64,
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) participants: Vec<u32>,
    #[prost(bool, tag = "4")]
    pub(crate) non_blocking: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Ended {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    /// The ended transaction that the coordinator forgets to stay within `Config::remembered`, if any.
    #[prost(message, optional, tag = "2")]
    pub(crate) forgets: Option<Txn>,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Voted {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    #[prost(uint32, repeated, tag = "2")]
    pub(crate) participants: Vec<u32>,
    #[prost(bool, tag = "3")]
    pub(crate) non_blocking: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Decided {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    #[prost(bool, tag = "2")]
    pub(crate) commit: bool,
}

/// A timer. Timers are encoded only for event logs, which record a node's inputs for replay.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Timer {
    #[prost(oneof = "timer::Kind", tags = "1, 2, 3")]
    pub(crate) kind: Option<timer::Kind>,
}

pub(crate) mod timer {
    #[derive(Clone, PartialEq, Eq, Hash, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "1")]
        Votes(super::Txn),
        #[prost(message, tag = "2")]
        Waiting(super::Txn),
        #[prost(message, tag = "3")]
        Consensus(super::Consensus),
    }
}

/// A timer of the Paxos machine for one coordinator's transactions.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Consensus {
    #[prost(uint32, tag = "1")]
    pub(crate) coordinator: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) timer: Bytes,
}

/// A command. Commands are encoded only for event logs, which record a node's inputs for replay.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Command {
    #[prost(oneof = "command::Kind", tags = "1, 2, 3, 4")]
    pub(crate) kind: Option<command::Kind>,
}

/// An operator's `Resolve` command in an event log. The tag 5 is unused in [`Command`], so a decoder can tell a
/// `Resolution` from a `Command`.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Resolution {
    #[prost(message, optional, tag = "5")]
    pub(crate) decided: Option<Decided>,
}

pub(crate) mod command {
    #[derive(Clone, PartialEq, prost::Oneof)]
    pub(crate) enum Kind {
        #[prost(message, tag = "1")]
        Begin(super::Begin),
        #[prost(message, tag = "2")]
        Ask(super::Ask),
        #[prost(message, tag = "3")]
        Prepared(super::Prepared),
        #[prost(message, tag = "4")]
        Done(super::Txn),
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Begin {
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) work: Vec<Share>,
    #[prost(bool, tag = "3")]
    pub(crate) non_blocking: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Share {
    #[prost(uint32, tag = "1")]
    pub(crate) node: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) work: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Ask {
    #[prost(uint64, tag = "1")]
    pub(crate) request: u64,
    #[prost(message, optional, tag = "2")]
    pub(crate) txn: Option<Txn>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub(crate) struct Prepared {
    #[prost(message, optional, tag = "1")]
    pub(crate) txn: Option<Txn>,
    #[prost(bool, tag = "2")]
    pub(crate) yes: bool,
}
