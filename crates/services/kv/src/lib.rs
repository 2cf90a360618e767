//! A replicated key-value store.
//!
//! Built on [`quorate::Replica`], and an example of how to build a service on it:
//!
//! - [`Map`] (`state.rs`) is the replicated state: what a command does to it and what a query answers.
//! - `pages.rs` holds its items in memory.
//! - `transaction.rs` changes several keys atomically, depending on comparisons.
//! - `extension.rs` has prefix deletions, key spaces and the other commands that clients cannot send in `Kv.Write`, and
//!   `revisions.rs` the revision of each log entry.
//! - `state_snapshot.rs` is the map in a snapshot of a member, which takes the place of old commands. Raft writes these snapshots,
//!   as records of the node's log.
//! - [`backup`] is the map in a file of its own, for `quorate kv snapshot`.
//! - `wire.rs` encodes commands and queries, and validates those from clients, peers and the disk.
//! - [`KvService`] (`service.rs`) is the gRPC service: it passes requests to the replica and converts the results to
//!   gRPC responses.
//! - `waiters.rs` has the clients that wait for locks and barriers; `quorate-claims` is the state of these, a part of [`Map`].
//! - `recent.rs` keeps the latest changes, so that a watcher can resume at any member, and wakes the watchers of each changed key.
//! - [`Client`] (`client.rs`) finds the leader by itself and retries safely.
//!
//! Reads and writes are linearizable, and a write of a [`Client`] is applied once, however often it had
//! to be sent. [`Client::at`] chooses a weaker [`Level`], and [`spaces`] has the key spaces, of which the available ones
//! accept writes without a majority.
//!
//! `quorate_kv::start` runs the store in a group of your node, and `quorate_kv::routes` returns its gRPC service. Every
//! `Member` then needs a `client` address, to which followers redirect. `crates/services/kv/examples/embedded.rs` is a whole
//! program.

pub mod backup;
pub mod client;
mod extension;
mod item;
mod level;
mod matches;
mod member;
#[doc(hidden)]
pub mod owners;
mod pages;
mod protocol;
mod recent;
mod revisions;
mod service;
mod session_file;
pub mod spaces;
mod state;
mod state_snapshot;
mod token;
mod traced;
mod transaction;
mod waiters;
mod wire;

pub use client::{Client, ClientError, ClientOptions, Credentials, ErrorKind, KeyPair, Tls, Token};
pub use item::{Item, KEY_BYTES_MAX, VALUE_BYTES_MAX};
pub use level::{Guarantees, Level, UnknownLevel};
#[doc(hidden)]
pub use matches::Matches;
pub use member::{routes, start};
pub use protocol::{Protocol, UnknownProtocol};
pub use service::{Admission, AvailableFilter, KvService, PipelineFilter, error_text};
pub use session_file::{SessionFile, SessionFileError};
pub use state::{
    Command, Expected, Guard, Map, Query, RANGE_BYTES_MAX, RANGE_ITEMS_MAX, Response, WriteOptions,
};
pub use token::{Context, InvalidToken, SessionToken};
pub use transaction::{
    Compare, Decided, Done, Step, TRANSACTION_BYTES_MAX, TRANSACTION_PARTS_MAX, Transaction,
};
pub use wire::Invalid;

/// The generated service, client and messages of `kv.proto`.
#[allow(unreachable_pub, clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.kv.v1");

    /// The definitions as an encoded `FileDescriptorSet`, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");
}

/// The paths of the shared streams.
pub(crate) const PIPELINE: &str = "/quorate.kv.v1.Kv/Pipeline";
pub(crate) const PIPELINE_AVAILABLE: &str = "/quorate.kv.v1.Levels/PipelineAvailable";

/// The header of a read that any member may answer.
pub(crate) const ANY_MEMBER: &str = "quorate-any-member";

/// The metadata of a snapshot with the highest token at its revision.
pub(crate) const TOKEN: &str = "quorate-highest-token";

/// The metadata of a snapshot with the number of keys that it leaves out, because they end with a lease.
pub(crate) const EXPIRING: &str = "quorate-expiring-keys";

/// The header that asks a snapshot to include those keys, and the metadata with their number.
pub(crate) const LEASED: &str = "quorate-leased-keys";

/// The longest message of the service in either direction: a range at its limit, the last item of which
/// may be as long as an item can be.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
