//! The state in the data directory of a member whose cluster is lost.

use crate::node::stored_protocol;
use crate::replica::{Replica, Unsupported};
use crate::{GroupId, Index, Machine, StateMachine, Wire};
use quorate_raft::Raft;
use quorate_storage::{Disk, OpenError, Options, ReadError, RecordLog};
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    /// Another version has written the snapshot.
    #[error("the snapshot of {0} cannot be read: another version has written it")]
    Unreadable(GroupId),
    /// The records were written by another protocol than Raft.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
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
    /// # Errors
    ///
    /// See [`SalvageError`].
    pub fn salvage(data: &Path, group: GroupId, genesis: S) -> Result<(S, Index), SalvageError> {
        let nothing = || SalvageError::Nothing {
            data: data.to_owned(),
            group,
        };
        // Opening a log would create it.
        if !data.is_dir() {
            return Err(nothing());
        }
        let protocol = stored_protocol(data, group).map_err(|source| OpenError::Io {
            action: "reading",
            path: data.to_owned(),
            source,
        })?;
        Unsupported::check(&protocol, Unsupported::SALVAGE)?;
        // Only closing the log can fail this way, after the state has been read. That must not end the process.
        let options = Options {
            on_failure: Arc::new(|error| tracing::warn!(%error, "cannot close the salvaged log")),
            ..Options::default()
        };
        let log = RecordLog::open(data, options, Disk::real())?;
        let mut durable = <Raft<S> as Machine>::Durable::default();
        let records = log.replay(group, &mut |bytes| {
            let record = <Raft<S> as Machine>::Record::decode(bytes)?;
            <Raft<S> as Machine>::apply(&mut durable, &record);
            Ok(())
        })?;
        if records == 0 {
            return Err(nothing());
        }
        let state = durable.last_state(genesis);
        state.ok_or(SalvageError::Unreadable(group))
    }
}
