//! Stops a replica whose store has commands that the group's log lacks, as after a rollback of the volumes with the logs.
//!
//! Such a store would skip the commands that reuse its indices. Terms are reused too, so they would not reveal that. Instead,
//! the log must reach the store's last command before the member serves anything, and the applier
//! [compares](quorate_stored::Applier::contradiction) each skipped entry with the store's answers. Sessions and their indices can
//! repeat too, so the notes also have the checksum of one recent command.
//!
//! If the other members have since applied equal commands at those indices, only a store's own checksum reveals the rollback.
//! The model checks that no contradiction occurs without a rollback.

use super::progress::Progress;
use super::{Ordered, Store, StoredReplica};
use crate::{Index, RequestError};
use quorate_raft::Output;
use std::sync::atomic::Ordering::Relaxed;

/// A command that a store has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Witness {
    pub(super) index: Index,
    pub(super) crc32: u32,
}

/// Passes an output of the protocol to the applier, unless the store's notes contradict it.
pub(super) fn observe(progress: &Progress, witness: Option<Witness>, output: &Output<Ordered>) {
    let differing = witness.filter(|witness| {
        matches!(output, Output::Applied { index, command, .. }
            if *index == witness.index && command.crc32() != witness.crc32)
    });
    progress.change(|state| {
        match (differing.map(|it| it.index)).or_else(|| state.applier.contradiction(output)) {
            Some(index) => state.stop(Some(fault(index))),
            None => state.applier.observe(output),
        }
    });
}

/// The fault of a store that has applied an entry at `index` which the log does not have.
pub(super) fn fault(Index(index): Index) -> String {
    format!(
        "the store is ahead of the log: it has applied an entry {index} that the group's log does not have. The log was \
         probably replaced by an older copy. The store may have the only copy of some commands, so keep it. To continue with \
         its data, begin a new cluster with it as the backup. To give that data up, start this member with an empty store"
    )
}

impl<S: Store> StoredReplica<S> {
    /// Checks once after each start that the group's log reaches the store's last command. Stops the replica otherwise.
    pub(super) async fn check_log(&self) -> Result<(), RequestError> {
        let own = Index(self.0.unchecked_command.load(Relaxed));
        if own == Index(0) {
            return Ok(());
        }
        // This member's own log may still be catching up. A linearizable read reflects every committed command.
        if self.last_command().await.is_ok_and(|last| last >= own)
            || self.log().query(()).await? >= own
        {
            self.0.unchecked_command.store(0, Relaxed);
            return Ok(());
        }
        self.0.copy.progress.stop(Some(fault(own)));
        Err(self.0.copy.progress.why_stopped().into())
    }
}
