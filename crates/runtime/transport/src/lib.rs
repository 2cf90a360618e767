//! Messages between nodes.
//!
//! Between any two nodes there is one gRPC stream, opened by the node with the lower id; it carries
//! the messages of all protocol groups in both directions. It shares a port with whatever other
//! services a node has.
//!
//! ```text
//! group 1 ─┐                                                     ┌─► group 1
//! group 2 ─┼─► send ─► queue of n2 ─► frames of packets ═══► n2 ─┼─► group 2
//! group 3 ─┘           (bounded)       one HTTP/2 stream         └─► group 3
//! ```
//!
//! # Guarantees
//!
//! The guarantees are weak, and protocols are checked against them: a message arrives at most once, unaltered, at the
//! node that it was sent to, from the node that it claims to be from; messages to one node arrive in the order in which
//! they were sent, as far as they arrive at all, also when a connection replaces another. Messages are lost when the
//! peer is not connected, when its queue is full and when a connection breaks. [`Transport::send`] never waits, so that
//! a slow peer cannot slow down a group, and every loss on this side is counted.
//!
//! # The handshake
//!
//! The first frame of either side is its hello: the cluster's id, its own id, the id of the node that it means to talk
//! to, and the protocol versions it speaks. An address that was given to another node, a node of another cluster and a
//! version too old are refused with a status that names both values. With [`PeerTls`] the sender's certificate has to
//! name the node that the hello does. Without TLS, a hello is not authenticated: the network between nodes must then be
//! trusted.
//!
//! # Members
//!
//! A node has an [`Identity`], and exchanges packets only with the data directories that belong to its cluster. Members
//! introduce themselves to each other first, until the cluster is founded: `founding.rs` has the rules. Hellos carry
//! the sender's [`Incarnation`] and the cluster's unique id.
//! `versions.rs` has the rules for members of two versions, `starts.rs` those
//! for older copies of a data directory, and `copies.rs` those for copies that run beside their originals.
//!
//! # Slow disks
//!
//! A node whose messages wait for its disk can [notify its peers](Transport::notify_delay), so that they do not treat
//! it as failed.
//!
//! # Slow links
//!
//! Members work on links of 1 Mbit/s and more. At that rate a value of 1 MiB takes 8.4 seconds, and all other messages
//! wait behind it. While it makes progress, both ends [report the link](Transport::slow_links), so that neither treats
//! the other as failed:
//!
//! 1. HTTP/2 carries the message in pieces of 32 KiB, each of which shows the receiver that its peer is alive.
//! 2. After 100 ms, the receiver sends notices to the sender, at most ten a second.
//! 3. For one second after a piece or a notice, the link counts as slow.
//!
//! Neither side sends a ping while pieces or notices arrive, so no ping waits behind the data. A member that is being
//! restored sends an empty request every second for the same reason. At 1 Mbit/s, the election timeout must be at least
//! 0.4 seconds. Reads, lease renewals and small writes are still delayed if every majority includes a slow link.
//!
//! # Speed
//!
//! Everything that is queued for a peer when its connection has room leaves as one frame, so the cost
//! of a message falls as the load rises. Payloads are never copied between the buffer that was
//! received and the callback: they are slices of it.

mod accept;
mod call_back;
mod codec;
mod config;
mod copies;
mod dial;
mod discovery;
mod founding;
mod frame;
mod gather;
mod identity;
mod link;
mod members;
mod net;
mod observe;
mod pace;
mod pieces;
mod places;
mod protocols;
mod restore;
mod secured;
mod serve;
mod starts;
mod transport;
mod versions;

#[cfg(test)]
mod tests;

pub use accept::{Accepted, Incoming};
pub use codec::SmallCodec;
pub use config::{Limits, PeerConfig, PeerTls};
pub use founding::{FoundingError, Missing};
pub use gather::Gathering;
pub use identity::{Address, Identity, Incarnation, Joiner, Origin, Roster, RosterEntry, Stage};
pub use link::{PeerStats, Traffic};
pub use members::{Keep, Membership, MembershipStatus, ReadmitError};
pub use net::{channel_to_peer, incoming, incoming_peers, serve, server, server_for_clients};
#[doc(hidden)]
pub use observe::{ObserveError, ObserverClient, ObserverFuture, ObserverService};
pub use quorate_process::backoff::Backoff;
pub use quorate_tls as tls;
pub use quorate_wire::{
    Bytes, BytesMut, Malformed, Wire, decode_serde, encode_serde, wire_by_serde,
};
pub use restore::{Answer, FetchError, Gone, RestoreFuture, RestoreSource, Witness};
pub use starts::Start;
pub use transport::{Inbound, Transport};
pub use versions::PROTOCOL_VERSIONS;

// The generated wire format, which `frame` parses into domain types.
#[allow(unreachable_pub, clippy::all)]
#[rustfmt::skip]
mod proto;
