//! A protocol of your own: one deterministic step function, which is model-checked and then runs unchanged.
//!
//! Implement [`Machine`]. The module `checking` explores every order of its messages, timers, syncs and crashes, and
//! [`Node::run`](crate::Node::run) runs the same machine in a real cluster. `docs/checker/tutorial.md` builds one in an hour.
//! The crates below are the parts that a node consists of.

pub use crate::pending::{Entered, Pending, Rejected};
#[cfg(feature = "actors")]
pub use quorate_actors::{self as actors, ActorConfig, ClientMessage, FromActor};
pub use quorate_driver as driver;
pub use quorate_machine::{self as machine, Effects, Event, Machine, majority};
pub use quorate_raft as raft;
pub use quorate_replicated as replicated;
pub use quorate_storage as storage;
pub use quorate_swim as swim;
pub use quorate_transport as transport;
pub use quorate_views::{self as views, View};
