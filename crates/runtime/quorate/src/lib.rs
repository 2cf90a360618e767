//! Quorate: distributed protocols that are model-checked and then run unchanged.
//!
//! # A state machine of your own
//!
//! [`Replica`] keeps a [`StateMachine`] the same on every member of a cluster: you write what a command does to the
//! state, Quorate provides consensus (Raft, or [another protocol](Replica::start_on)), the disk and the network. `examples/inventory` is a whole service on it,
//! explained in `docs/library/embedding.md`. For a state on disk, see [`stored`].
//!
//! # A protocol of your own
//!
//! A [`Machine`] is the protocol: one deterministic step function. [`check()`] explores every order of its
//! messages, timers, syncs and crashes within bounds, [`explore`] walks through them in a browser, and a
//! [`Node`] runs the same machine in a real cluster, beside others if you like: its groups share one disk
//! and one network. `docs/library/tutorial.md` builds one in an hour.
//!
//! # A stateright actor
//!
//! [`FromActor`] turns an existing stateright actor into a machine: see `docs/verification/stateright.md`.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod checksums;
mod compat;
pub mod node;
mod pending;
pub mod process;
pub mod replica;
#[cfg(feature = "check")]
mod scenario;
pub mod stored;
pub mod testing;

#[cfg(feature = "actors")]
pub use quorate_actors as actors;
pub use quorate_driver as driver;
pub use quorate_machine as machine;
pub use quorate_raft as raft;
pub use quorate_replicated as replicated;
pub use quorate_storage as storage;
pub use quorate_swim as swim;
pub use quorate_transport as transport;
pub use quorate_views as views;

#[cfg(feature = "actors")]
pub use actors::{ActorConfig, ClientMessage, FromActor};
pub use checksums::Comparison;
#[cfg(feature = "check")]
#[allow(deprecated)]
pub use compat::Described;
#[allow(deprecated)]
pub use compat::Standing;
pub use machine::{Effects, Event, GroupId, Machine, NodeId, majority};
pub use node::{
    DataLoss, DiskFull, Finding, FoundingError, GroupError, Member, MembershipStatus, MemoryFull,
    MemoryUse, Network, NoRoom, Node, NodeError, NodeOptions, PeerState, RemoveError, RestoreError,
    Running, Severity, serve_clients, serve_clients_by,
};
pub use pending::{Entered, Pending, Rejected};
// The verification engines. A production build without the feature does not compile them.
#[cfg(feature = "check")]
pub use quorate_lite::*;
pub use raft::{
    Consensus, Index, Outcome, RoleName, SessionId, SnapshotFormat, StateMachine, Term,
};
pub use replica::{
    Change, ChangeError, Changes, ConsensusError, GroupSet, GroupSetError, GroupStartError,
    HandOverError, Lagged, LeadershipEvent, LeadershipEvents, MembersChange, MembersListener,
    NewGroup, NotObservable, NotReady, Observer, ObserverAccess, ObserverError, ObserverOptions,
    ObserverStartError, ObserverStatus, Reads, Replica, RequestError, SalvageError, StartError,
    Status, SubmitError, Tuning, Unsupported, WriteError,
};
#[cfg(feature = "check")]
pub use scenario::{Answer, Answers, Callers, ReplicaScenario};
pub use transport::{Bytes, BytesMut, Malformed, Wire, wire_by_serde};
pub use views::View;
