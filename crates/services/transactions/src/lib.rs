//! Atomic transactions over the stores of several members: all of a transaction takes effect, or none of it.
//!
//! ```text
//!  client ── run(id, shares) ──► coordinator: Commit ◄── votes, decisions ──► participants: Commit
//!              ▲                     │                                            │      ▲
//!              └── outcome ──────────┘                               prepare, commit, abort, done
//!                                                                                 ▼      │
//!                                                                             a store of any kind
//! ```
//!
//! The protocol is [`quorate_commit`]: two-phase commit with presumed abort, and a non-blocking mode in which a
//! majority of the members decides, so that no single member can block the others. This crate makes it a service:
//!
//! - [`Transactions`] (`transactions.rs`) runs on each member, as coordinator for its callers and as participant.
//! - [`Participant`] (`participant.rs`) is the trait that a store implements, with its durability requirements.
//! - [`Store`] (`store.rs`) is an embedded store of keys and values: numbers that do not go below zero, conditions.
//! - `callers.rs` remembers past outcomes, so that a repeated request never takes effect twice.
//! - [`TransactionsService`] and [`Client`] are the gRPC server and client.
//!
//! # What it costs
//!
//! A caller waits for one round of messages between coordinator and participants and for two syncs, one after the
//! other: the participants' votes, all at the same time, and the coordinator's decision. The embedded store needs no
//! sync of its own. Transactions that run at the same time share all of them. The second round, which tells the
//! participants, comes after the caller's answer; locks are held until it has arrived.
//!
//! With a store that does not [outlive its member](Participant::outlives_member), the report of a blocking transaction's abort
//! waits for a round of consensus, so that the abort survives the removal of its coordinator.
//!
//! # Guarantees
//!
//! - A reported outcome is always the true one. If it cannot be determined, it is reported as unknown.
//! - A request that is sent again with the same [`TransactionId`] never takes effect twice, whatever crashes.
//! - A transaction waits for the locks of another one only for a moment: then it is aborted, with the reason.
//! - Isolation: at each store, a transaction's changes become visible when its locks are released. A client that reads
//!   two stores in turn may see one after the transaction and the other before it; a transaction that expects values at
//!   both sees them at one moment.
//! - A read includes every transaction that was reported as committed before it began. It fails if its key stays in doubt.
//!
//! ```
//! use quorate::node::{Member, serve_clients};
//! use quorate::{GroupId, Node, NodeId, NodeOptions};
//! use quorate_transactions::{
//!     Client, ClientOptions, Groups, Mode, Operation, Outcome, Share, Store, Transactions, TransactionsService,
//! };
//! use tokio::net::TcpListener;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! // A cluster of one, which is its own coordinator and participant.
//! let me = NodeId(1);
//! let node = Node::open(NodeOptions::new("bank", me, [(me, "127.0.0.1:0")], data.path())).await?;
//! let (store, participant) = Store::open(&node, GroupId(2))?;
//! let groups = Groups { commit: GroupId(1), reasons: GroupId(3) };
//! let transactions = Transactions::start(&node, groups, participant)?;
//! node.connect();
//! let service = TransactionsService::new(transactions, store).into_server();
//! let listener = TcpListener::bind("127.0.0.1:0").await?;
//! let address = listener.local_addr()?.to_string();
//! tokio::spawn(serve_clients(tonic::service::Routes::new(service), listener, std::future::pending()));
//!
//! let client = Client::new([address], ClientOptions::default())?;
//! let deposit = [Share { member: me, operations: vec![Operation::add("alice", 100)] }];
//! let id = client.new_id(Some(me)).await?;
//! assert_eq!(client.run(id, &deposit, Mode::Blocking).await?, Outcome::Committed);
//! // An answer that was lost: the same id is the same transaction.
//! assert_eq!(client.run(id, &deposit, Mode::Blocking).await?, Outcome::Committed);
//! assert_eq!(client.get(me, "alice").await?.value.unwrap(), "100");
//! # node.shutdown().await?;
//! # Ok(())
//! # }
//! ```

mod callers;
pub mod client;
mod contradictions;
pub mod critical_path;
mod fence;
mod findings;
mod id;
mod key_holders;
mod members;
mod names;
mod options;
mod outputs;
mod participant;
mod reasons;
mod replay;
mod service;
mod spans;
mod store;
mod transactions;
mod work;

pub use callers::{Outcome, RunError, TransactionStatus};
pub use client::{Client, ClientError, ClientOptions, Credentials, ErrorKind, KeyPair, Tls, Token};
pub use contradictions::ContradictionsService;
pub use findings::ResolveError;
pub use id::{InvalidId, TransactionId};
#[doc(hidden)]
pub use key_holders::report_keys;
pub use options::Options;
pub use outputs::VOTES_TIMED_OUT;
pub use participant::{Done, Machine, Member, Participant, ParticipantError, Voter};
pub use quorate_commit::{Config, Decision, InvalidTxnId, Mode, TxnId};
pub use replay::replay;
pub use service::TransactionsService;
#[doc(hidden)]
pub use store::retired::RetiredStore;
pub use store::{EmbeddedStore, InDoubt, Read, Store, StoreError};
pub use transactions::{Groups, StartError, Transactions, config, member_config};
pub use work::{
    Action, Invalid, KEY_BYTES_MAX, OPERATIONS_MAX, Operation, Share, VALUE_BYTES_MAX,
    WORK_BYTES_MAX, Work,
};

/// The generated service, client and messages of `transactions.proto`.
#[allow(unreachable_pub, clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.transactions.v1");

    /// The definitions as an encoded `FileDescriptorSet`, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");
}

/// The longest message of the service in either direction: a page of keys at its limit.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
