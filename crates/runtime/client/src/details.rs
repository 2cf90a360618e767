//! Facts that a member adds to its answer to `Kv/Status`.
//!
//! They travel as metadata, where the members and clients of release 0.9 have them.

use prost::Message;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const KEY: &str = "quorate-status-bin";

/// A member's cluster, and the state of its replicas.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct StatusDetails {
    /// The unique id of the member's cluster, once it is founded.
    #[prost(fixed64, optional, tag = "1")]
    pub cluster_id: Option<u64>,
    /// The voting members of the key-value store.
    #[prost(uint32, repeated, tag = "2")]
    pub voters: Vec<u32>,
    /// For the group of each further replica, the leader that this member knows, or 0.
    #[prost(btree_map = "uint64, uint32", tag = "3")]
    pub leaders: std::collections::BTreeMap<u64, u32>,
    /// The failure detector's verdict on each other member: `alive`, `suspected` or `dead`.
    #[prost(btree_map = "uint32, string", tag = "9")]
    pub peer_states: std::collections::BTreeMap<u32, String>,
    /// The name of the key-value store's consensus protocol.
    #[prost(string, tag = "8")]
    pub consensus: String,
    /// The state of the member's copy of each kind of data.
    #[prost(message, repeated, tag = "20")]
    pub data: Vec<DataStatus>,
    /// The member's clock, in milliseconds since 1970.
    #[prost(uint64, optional, tag = "21")]
    pub clock_ms: Option<u64>,
    /// A checksum of the access rules in force; 0 if the member has none.
    #[prost(fixed32, optional, tag = "22")]
    pub rules: Option<u32>,
    /// Work that this member cannot do until an operator acts, each with the reason.
    #[prost(string, repeated, tag = "40")]
    pub stalled: Vec<String>,
    // Tag 41 is reserved.
    /// The member's findings, the most severe first.
    #[prost(message, repeated, tag = "50")]
    pub findings: Vec<FindingStatus>,
}

/// A condition of a member that an operator should know of.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct FindingStatus {
    /// A stable name, such as `disk_stalled`.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// `notice`, `degraded`, `unready` or `critical`.
    #[prost(string, tag = "2")]
    pub severity: String,
    /// A description for people.
    #[prost(string, tag = "3")]
    pub message: String,
    /// The other member, if the finding is about the link to one.
    #[prost(uint32, optional, tag = "4")]
    pub peer: Option<u32>,
}

/// What one member knows about the copies of one kind of data.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct DataStatus {
    /// The name of the data, such as `key-value store`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The reason why this member's copy is incomplete; empty if it is complete.
    #[prost(string, tag = "2")]
    pub incomplete: String,
    /// The members whose copies differ from the one that a majority has.
    #[prost(uint32, repeated, tag = "3")]
    pub minority: Vec<u32>,
    /// The members whose copies differ from each other, while no majority is known to agree.
    #[prost(uint32, repeated, tag = "4")]
    pub disputed: Vec<u32>,
    /// How often this member's copy was compared with another one; `None` for data without checksums.
    #[prost(uint64, optional, tag = "5")]
    pub comparisons: Option<u64>,
    /// How a backup saves this data, as a [`Backup`].
    #[prost(enumeration = "Backup", tag = "6")]
    pub backup: i32,
    /// The version of a program's state machine or store that this member has; `None` for other data.
    #[prost(uint32, optional, tag = "7")]
    pub supported_version: Option<u32>,
    /// The version that is in effect, as far as this member knows.
    #[prost(uint32, optional, tag = "8")]
    pub version_in_effect: Option<u32>,
}

/// How `quorate backup` saves and restores a kind of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[non_exhaustive]
#[repr(i32)]
pub enum Backup {
    /// A backup lacks this data, and says so.
    LeftOut = 0,
    /// A backup has the records that a member exports.
    Records = 1,
    /// A backup uses the calls of the built-in service.
    #[doc(hidden)]
    BuiltIn = 2,
    /// A backup has the image of a store. The first members of a new cluster begin with it, and a restore only checks that.
    Image = 3,
}

impl StatusDetails {
    /// Adds the details to the metadata of a response.
    pub fn attach(&self, metadata: &mut MetadataMap) {
        metadata.insert_bin(KEY, BinaryMetadataValue::from_bytes(&self.encode_to_vec()));
    }

    /// The details in the metadata of a response.
    pub fn of(metadata: &MetadataMap) -> Self {
        let bytes = metadata.get_bin(KEY).and_then(|it| it.to_bytes().ok());
        let details = bytes.and_then(|bytes| Self::decode(bytes).ok());
        details.unwrap_or_default()
    }
}
