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
//!
//! # What can happen
//!
//! | part | behaviour |
//! |---|---|
//! | store | A batch is applied whole or in part. |
//! | transfer | An image has two parts, which are lost, repeated and reordered like all messages. A member asks the others in turn. |
//! | losses | A member loses both disks and is restored, restarts with an empty or outdated store, or discards a damaged store while it runs. |
//! | clients | Clients write and retry at the leader, and read at any member. Every member answers every command from its notes. |
//!
//! The searches run Raft, and the simulation also Multi-Paxos and ZAB. `quorate check stored --tables` lists the properties.
//! A search must also reach a replayed command that is skipped, an image that is ahead of its marker, a crash between an
//! import and its marker, and a retry that is answered from imported notes.
//!
//! Mistakes in the applier are mutants. Mistakes in the shell or in an application's store, such as an import that is not
//! durable or an index with a transaction of its own, are configurations whose names begin with `flaw:`. The checker must
//! refute them.
//!
//! The comparison of the first data and the rejection of a command have smaller models in this crate's unit tests, with
//! flaws of their own. They check that all members begin with the same data, and that no store applies a command that
//! another one rejects. The latter model assumes that no promise is lost, and that no waiting store is damaged.
//!
//! # Limits
//!
//! - TLC checks the specification in `specs/stored`, but that is not compared with the code.
//! - The runtime's threads, files, checksums and resumed transfers are tested, not model-checked. So are the check that a
//!   store belongs to its group, the comparison of stores, the salvage, and observers with a store.
//! - The members are fixed. A member that joins is modelled only by its initial state: no log, and a store without notes.
//! - Only one member at a time is without its data. A restored member has its data again when it has imported an image, not
//!   when the restore ends.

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
