//! The state in the data directory of a member whose cluster is lost.

use crate::node::{StoppedMember, stored_protocol};
use crate::replica::{Replica, Unsupported};
use crate::{GroupId, Index, StateMachine, Wire};
use quorate_raft::Raft;
use quorate_storage::{OpenError, ReadError};
use std::path::{Path, PathBuf};

/// Why no state can be recovered from a data directory.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// The log cannot be opened; its member may still be running.
    #[error(transparent)]
    Log(#[from] OpenError),
    /// The records are damaged, or belong to another kind of machine.
    #[error(transparent)]
    Records(#[from] ReadError),
    /// The directory has no records of the group.
    #[error("{} has no records of {group}", data.display())]
    Nothing {
        /// The directory.
        data: PathBuf,
        /// The group.
        group: GroupId,
    },
    /// Another version has written the snapshot, or the log has changed to a later one.
    #[error("the snapshot or the log of {0} cannot be read: another version has written it")]
    Unreadable(GroupId),
    /// A new group would migrate the state a second time. [`StoppedMember::state_with_version`] reads it anyway.
    #[error(
        "the state of {group} has version {version}, and `migrate` changes it again, as it would in a new group: make \
         `migrate` leave a migrated state unchanged"
    )]
    #[non_exhaustive]
    MigratesAgain {
        /// The group.
        group: GroupId,
        /// The version of the state.
        version: u16,
    },
    /// The directory is damaged, and the state would lack the data that is named. [`StoppedMember`] reads the rest.
    #[error("the data directory is damaged, and has no intact copy of {0}")]
    Incomplete(String),
    /// The records were written by another protocol than Raft.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
    /// The directory has no records of a [store](crate::stored) with this group and protocol.
    #[error("{} has no log of {group} for the protocol {expected}", data.display())]
    #[non_exhaustive]
    NoStore {
        /// The directory.
        data: PathBuf,
        /// The group.
        group: GroupId,
        /// The name under which such a group is recorded.
        expected: &'static str,
    },
    /// The [store](crate::stored) cannot be read, does not fit the log or has failed, or its backup cannot be written.
    #[error("cannot salvage the store: {0}")]
    Store(#[source] crate::stored::StoreError),
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// The state that a stopped member has in its data directory `data`, and the last entry that it reflects. For when a majority of the
    /// disks is lost, and the cluster with them: a new cluster can begin with it.
    ///
    /// The state reflects every command on this disk. Some of them may never have been answered, and some that were may
    /// be missing: they were on the lost disks alone.
    ///
    /// A new group cannot tell this state from an initial one, so its terms begin again. If its jobs use fencing tokens, call
    /// [`Node::resume_jobs`](crate::Node::resume_jobs), also in a program on `quorate-server`.
    ///
    /// A new group begins with version 1, and so calls [`StateMachine::migrate`] on this state again. The salvage fails if
    /// that would repeat a migration which the state already has.
    ///
    /// # Errors
    ///
    /// See [`SalvageError`].
    pub fn salvage(data: &Path, group: GroupId, genesis: S) -> Result<(S, Index), SalvageError> {
        if !StoppedMember::has_data(data) {
            let data = data.to_owned();
            return Err(SalvageError::Nothing { data, group });
        }
        let protocol = stored_protocol(data, group).map_err(|source| OpenError::Io {
            action: "reading",
            path: data.to_owned(),
            source,
        })?;
        Unsupported::check(&protocol, Unsupported::SALVAGE)?;
        let stopped = StoppedMember::open(data)?;
        let state = stopped.state::<Raft<S>, S>(group, genesis)?;
        match stopped.losses().pop() {
            Some(lost) => Err(SalvageError::Incomplete(lost)),
            None => Ok(state),
        }
    }
}
