//! State machines on disk, checked together with the consensus protocol that orders their commands.
//!
//! A [`Member`] is one machine made of the production protocol, the production `Applier`, and a small shell that makes the
//! same calls as the runtime. Its store is a list of numbers.
//!
//! # Two disks
//!
//! The checker gives a node one disk, whose records become durable in order. That disk holds the protocol's log. The
//! protocol's outputs reach the applier as messages of the node to itself, so the `Gate` delays them as in production.
//!
//! The store must not share that disk, because a marker could then never overtake the store's writes. So the store's
//! files belong to the environment, beside the clients. A member reports each transaction and each sync by an output that
//! bypasses the gate. After a restart it waits for the environment to open the store, in any version from the last sync
//! to the last transaction. The two disks therefore become durable in every order, and can be lost separately.

mod clients;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod events;
mod history;
mod images;
mod limits;
mod liveness;
mod member;
mod model;
#[cfg(test)]
mod origins;
mod properties;
#[cfg(test)]
mod rejections;
mod scopes;
#[cfg(feature = "entry")]
pub mod simulation;
mod store;

#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use member::Member;
pub use model::Model;
pub use scopes::{flawed_scope, liveness_scope, scope};
