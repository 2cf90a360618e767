//! Write-once registers: each holds nothing, and then one value for ever.
//!
//! A register is a named decision of [`quorate_paxos`]. A proposal, at any member, returns the decided value: its own
//! or another one. A read returns the same value, or that the register was undecided when the read began. There is no
//! leader to find, elect or wait for: a decision needs a majority of the members, and a member that knows the decision
//! answers alone.
//!
//! Registers choose a winner (who runs tonight's job, which of two configurations is number 7, who gets a lease)
//! without a log and without a lock that could stay held.
//!
//! - [`Key`] and [`Value`] (`key_value.rs`) are bytes within limits.
//! - [`Registers`] (`registers.rs`) is a member's part: requests become commands of the machine, outputs become
//!   their answers.
//! - [`RegisterService`] (`service.rs`) is the gRPC service over it.
//! - [`Client`] (`client.rs`) uses any reachable member, and retries safely.
//!
//! ```
//! use quorate::{GroupId, Node, NodeId, NodeOptions};
//! use quorate_register::{Held, Registers};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! // A cluster of one; list three members, on three machines, to survive the loss of one.
//! let alone = [(NodeId(1), "127.0.0.1:0")];
//! let node = Node::open(NodeOptions::new("example", NodeId(1), alone, data.path())).await?;
//! let registers = Registers::start(&node, GroupId(1))?;
//! node.connect();
//!
//! assert_eq!(registers.read("tonight").await?, None);
//! assert_eq!(registers.propose("tonight", "anna").await?, Held::Proposed);
//! assert_eq!(registers.propose("tonight", "berta").await?, Held::Other("anna".into()));
//! assert_eq!(registers.read("tonight").await?, Some("anna".into()));
//! node.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Resource limits
//!
//! There are limits on the length of keys and values; on waiting requests, in number and bytes
//! ([`RegisterError::Busy`]); and on the registers of a member, a million ([`RegisterError::Full`]), because it keeps
//! them all in memory: a decided value can never be forgotten. A register that was never proposed does not count,
//! because reading it needs no Paxos promise (`polls.rs`).

pub mod client;
mod key_value;
mod listing;
mod polls;
mod registers;
mod service;
mod spans;

pub use client::{Client, ClientError, ClientOptions, Credentials, ErrorKind, KeyPair, Tls, Token};
pub use key_value::{Invalid, KEY_BYTES_MAX, Key, VALUE_BYTES_MAX, Value};
pub use listing::{salvage, saved_registers};
pub use quorate_paxos::Config;
pub use registers::{
    Held, REGISTERS_MAX, RegisterError, Registers, StartError, Status, config, member_config,
};
pub use service::RegisterService;

/// The Paxos state machine that decides the registers.
pub type Machine = quorate_paxos::Paxos<Key, Value>;

/// The state machine of one member, with support for membership changes.
pub type Member = quorate::protocol::views::Views<Machine>;

/// The generated service, client and messages of `register.proto`.
#[allow(unreachable_pub, clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.register.v1");

    /// The definitions as an encoded `FileDescriptorSet`, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");
}

/// The longest request: a key, a value, and what protobuf adds.
pub(crate) const MESSAGE_BYTES_MAX: usize = KEY_BYTES_MAX + VALUE_BYTES_MAX + 64;

/// The longest response: a page of a listing.
pub(crate) const RESPONSE_BYTES_MAX: usize = listing::PAGE_BYTES + 2 * MESSAGE_BYTES_MAX;
