//! The protobuf (proto3) form of ZAB's messages and records. A tag never changes its meaning.
//!
//! Like ZooKeeper's `QuorumPacket`, each is one flat structure with a kind. Fields that a kind does not use are omitted.

use quorate_replicated::wire::format::{Entry, Part, Position};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Packet {
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    /// The sender's accepted epoch.
    #[prost(uint64, tag = "2")]
    pub(crate) epoch: u64,
    /// The end of the history that the message describes or applies to.
    #[prost(message, optional, tag = "3")]
    pub(crate) last: Option<Position>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) entries: Vec<Entry>,
    /// The committed or acknowledged index.
    #[prost(uint64, tag = "5")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) round: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) current: u64,
    #[prost(bool, tag = "8")]
    pub(crate) is_discovered: bool,
    /// The target of a truncation, or the snapshot that is being received.
    #[prost(message, optional, tag = "9")]
    pub(crate) target: Option<Position>,
    #[prost(uint64, tag = "10")]
    pub(crate) parts: u64,
    #[prost(message, optional, tag = "11")]
    pub(crate) part: Option<Part>,
    /// The accepted epoch in the notification that the message answers.
    #[prost(uint64, tag = "12")]
    pub(crate) reply_to: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(uint32, tag = "1")]
    pub(crate) kind: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) after: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) entries: Vec<Entry>,
    #[prost(uint64, tag = "4")]
    pub(crate) accepted: u64,
    #[prost(uint32, optional, tag = "5")]
    pub(crate) promised: Option<u32>,
    #[prost(uint64, tag = "6")]
    pub(crate) current: u64,
    #[prost(message, optional, tag = "7")]
    pub(crate) at: Option<Position>,
    #[prost(bool, tag = "8")]
    pub(crate) is_own: bool,
    #[prost(message, optional, tag = "9")]
    pub(crate) part: Option<Part>,
}

/// The values of [`Packet::kind`].
pub(crate) mod packet {
    pub(crate) const NOTIFICATION: u32 = 1;
    pub(crate) const FOLLOWER_INFO: u32 = 2;
    pub(crate) const NEW_EPOCH: u32 = 3;
    pub(crate) const ACK_EPOCH: u32 = 4;
    pub(crate) const REJECTED: u32 = 5;
    pub(crate) const TRUNC: u32 = 6;
    pub(crate) const DIFF: u32 = 7;
    pub(crate) const SNAP: u32 = 8;
    pub(crate) const NEW_LEADER: u32 = 9;
    pub(crate) const PROPOSE: u32 = 10;
    pub(crate) const ACK: u32 = 11;
}

/// The values of [`Record::kind`].
pub(crate) mod record {
    pub(crate) const EPOCHS: u32 = 1;
    pub(crate) const APPEND: u32 = 2;
    pub(crate) const SNAPSHOT_BEGUN: u32 = 3;
    pub(crate) const SNAPSHOT_PART: u32 = 4;
    pub(crate) const SNAPSHOT_COMPLETE: u32 = 5;
}
