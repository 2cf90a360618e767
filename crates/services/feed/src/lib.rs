//! A causally ordered feed: every member of a group publishes, every reader gets all messages, and a reply is never
//! delivered before the message that it answers.
//!
//! Unlike a replicated log it has no leader and no total order, so it needs no majority either: a partitioned member
//! continues to publish and read, and catches up later. Only causally related messages are ordered. This crate is
//! [`quorate_broadcast`] as a service:
//!
//! - [`Post`] (`post.rs`) is a message: an author and a body.
//! - [`Feed`] (`feed.rs`) runs on each member: requests become broadcasts, and deliveries (`outputs.rs`) are retained
//!   (`kept.rs`) and passed to readers ([`News`], `follow.rs`).
//! - [`FeedService`] (`service.rs`) is the gRPC service over it.
//! - [`Client`] (`client.rs`) publishes once, reads each message once, and changes members without losing its
//!   place in the order.
//!
//! ```
//! use quorate::{GroupId, Node, NodeId, NodeOptions};
//! use quorate_feed::{Feed, From, Options};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! // A group of one; list three members, on three machines, and each of them publishes and reads.
//! let alone = [(NodeId(1), "127.0.0.1:0")];
//! let node = Node::open(NodeOptions::new("example", NodeId(1), alone, data.path())).await?;
//! let feed = Feed::start(&node, GroupId(1), &Options::default())?;
//! node.connect();
//!
//! let mut news = feed.follow(From::Now);
//! feed.publish("anna", &["who is there?".into()]).await?;
//! let told = news.next().await.ok_or("the feed has ended")??;
//! let message = told[0].messages().next().ok_or("nothing was said")?;
//! assert_eq!((message.author.as_str(), &message.body[..]), ("anna", &b"who is there?"[..]));
//! assert_eq!((message.sender, message.sequence), (NodeId(1), 1));
//! node.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Retention
//!
//! A member retains the latest messages, up to [`Options::kept_messages`] and [`Options::kept_bytes`], and recovers
//! them after a restart. Readers have no buffers of their own: each reads the retained messages at its own pace, and
//! one that falls too far behind gets the number of messages it [missed](Missed). A reader's position is the clock of
//! the messages it has [seen](News::seen), and is valid at every member.
//!
//! A replicated data type needs every message. [`Feed::start_with_reader`] gives it a [`Reader`], for which the member retains
//! each message until it is acknowledged. A restored member refuses a saved clock that counts [messages that it has lost](ReaderAhead).
//!
//! # Resource limits
//!
//! There are limits on the length of a message and the messages per request; on waiting requests, in number and bytes
//! ([`PublishError::Busy`]); on retained messages; and on a member's messages that have not reached all members, in number and bytes
//! ([`PublishError::Full`], which names the member that is behind). **A member that stays down stops all others from
//! publishing**, once that window is full, until it is removed or replaced.

pub mod client;
mod feed;
mod follow;
mod kept;
mod members;
mod outputs;
mod post;
mod replay;
mod reread;
mod salvage;
mod service;
mod wire;

pub use client::{
    Client, ClientError, ClientOptions, Credentials, ErrorKind, Follow, FollowError, KeyPair, Tls,
    Token,
};
pub use feed::{
    Feed, Machine, Member, Options, PublishError, Published, Request, StartError, Status, config,
    member_config,
};
pub use follow::{From, Message, MessageBatch, Missed, News, Reader, ReaderAhead};
pub use post::{
    AUTHOR_BYTES_MAX, BODIES_MAX, BODY_BYTES_MAX, Invalid, Origin, Post, REQUEST_BYTES_MAX,
};
pub use replay::replay;
pub use salvage::{salvage, saved_messages};
pub use service::FeedService;

/// The vector clock (a message count per member), and the machine's configuration.
pub use quorate_broadcast::{Clock, Config};

/// The generated service, client and messages of `feed.proto`.
#[allow(unreachable_pub, clippy::all)]
pub mod proto {
    tonic::include_proto!("quorate.feed.v1");

    /// The definitions as an encoded `FileDescriptorSet`, for gRPC reflection.
    pub const FILE_DESCRIPTOR_SET: &[u8] = tonic::include_file_descriptor_set!("descriptors");
}

/// The longest message of the service in either direction: what a reader takes at a time, the last batch of which
/// may be as long as a batch can be, with what protobuf adds to each message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
