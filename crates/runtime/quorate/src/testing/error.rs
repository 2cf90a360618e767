//! The error of a test cluster.

use super::StartFailure;
use crate::node::{NodeError, RestoreError};
use crate::replica::{ChangeError, NotReady};
use crate::{GroupId, Index, NodeId};
use quorate_storage::StorageError;
use std::io;
use std::time::Duration;

/// Why an operation of a [`Cluster`](super::Cluster) failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// The cluster was to start without members.
    #[error("a cluster needs at least one member")]
    NoMembers,
    /// A file, port or thread could not be created.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A node could not be opened.
    #[error(transparent)]
    Open(#[from] NodeError),
    /// A member that had lost its disk could not be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The start function returned an error.
    #[error("the start function failed on member {}: {source}", member.0)]
    Start {
        /// The member.
        member: NodeId,
        /// The function's error.
        source: StartFailure,
    },
    /// The start function, or a destructor on the member's thread, panicked.
    #[error("the thread of member {} panicked", .0.0)]
    Panicked(NodeId),
    /// A node's disk had failed when the node was shut down.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A power failure has undone commands that [`Store::sync`](crate::stored::Store::sync) had reported as durable.
    #[error(
        "the store of group {} on member {} had synced entry {}, but has returned from a power failure at entry {}: `sync` must \
         make all files of the store durable, and also their directories",
        group.0, member.0, synced.0, opened.0
    )]
    #[non_exhaustive]
    SyncLost {
        /// The member.
        member: NodeId,
        /// The store's group.
        group: GroupId,
        /// The index of the last sync before the power failure.
        synced: Index,
        /// The index at the next start; 0 if the store was empty or damaged.
        opened: Index,
    },
    /// Two members that run [different programs](super::Cluster::start_two_versions) have different states.
    #[error(
        "members {} and {} have different states after entry {}, but a new program must behave like the old one until \
         `migrate`: {difference}",
        old.0, new.0, at.0
    )]
    #[non_exhaustive]
    ProgramsDiffer {
        /// The member with the old program.
        old: NodeId,
        /// The member with the new program.
        new: NodeId,
        /// The last entry that both states reflect.
        at: Index,
        /// A description of the two states.
        difference: String,
    },
    /// The leader refused a membership change.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// A member could not serve in time.
    #[error(transparent)]
    NotReady(#[from] NotReady),
    /// A condition did not become true in time.
    #[error("waited {waited:?} until {what}; members that are down: {down:?}; cut links: {cut:?}")]
    #[non_exhaustive]
    Timeout {
        /// The condition.
        what: String,
        /// The time that the test waited.
        waited: Duration,
        /// The members that were down.
        down: Vec<NodeId>,
        /// The sender and receiver of each link that was cut.
        cut: Vec<(NodeId, NodeId)>,
    },
}
