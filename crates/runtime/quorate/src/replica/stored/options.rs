//! Options of a stored replica.

use crate::replica::Reads;
use crate::{Index, Tuning};
use quorate_stored::Limits;
use std::path::PathBuf;
use std::time::Duration;

/// The options of a [`StoredReplica`](super::StoredReplica). Start from the default, and set fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreOptions {
    /// The timeouts and limits of the consensus protocol.
    pub tuning: Tuning,
    /// How the leader confirms a read.
    pub reads: Reads,
    /// The log keeps between one and two times this many bytes, in memory and on disk, and the store is synced once in
    /// this many. A member that has missed more than the leader keeps needs an image. Default: 64 MiB.
    pub log_bytes: u64,
    /// The log is not cut while a member fetches an image and catches up, so that one image is enough. Once the leader's
    /// log has this many bytes, commands wait for that member. At least three times `log_bytes`. Default: 1 GiB.
    pub log_bytes_max: u64,
    /// The total length of the responses that are kept for retries. Beyond it, and beyond [`Tuning::max_sessions`]
    /// responses, the oldest are forgotten. Default: 16 MiB.
    pub answer_bytes: usize,
    /// The reads that run at a time; others wait. Default: 16.
    pub max_reads: u32,
    /// The longest time for which a request waits for a busy store. Default: one minute.
    pub max_wait: Duration,
    /// A member whose store has spent this time on one batch or sync acts as if it were down, until the call returns. So
    /// a stuck leader is replaced, and the others do not wait for a stuck follower. Default: one minute.
    pub stall_timeout: Duration,
    /// Lets a new group begin with a store that was [imported](super::Store::import) from a
    /// [backup](super::StoredReplica::backup) of another group or cluster. Set it on all first members. Those with an
    /// empty store fetch the data, and the group does not start while two have different backups.
    /// Has no effect once the group has run. Default: false, so that a store is not used with another log by mistake.
    ///
    /// Until the group has started, a member may still get a backup or another one, but then waits for all first members
    /// instead of a majority.
    pub from_backup: bool,
    /// The directory of a [backup](super::StoredReplica::backup) that a new group begins with. A first member whose store has no
    /// notes imports a copy of it. Implies `from_backup`, and likewise has no effect once the group has run.
    pub backup: Option<PathBuf>,
    /// The index of a command that has stopped every member, from [`StoreStatus::failed_command`](super::StoreStatus::failed_command).
    /// Start all members with it. They try the command once more, and skip it if it has failed on each of them. If any member
    /// has applied it, the others fetch an image from there instead.
    pub reject: Option<Index>,
    /// Members compare [checksums](super::Store::checksum) only if this number is equal. Raise it when you change how they are
    /// computed, or a rolling upgrade would replace intact stores. Default: 0.
    pub checksum_version: u32,
}

impl Default for StoreOptions {
    fn default() -> Self {
        let limits = Limits::default();
        StoreOptions {
            tuning: Tuning::default(),
            reads: Reads::default(),
            log_bytes: limits.log_bytes,
            log_bytes_max: limits.log_bytes_max,
            answer_bytes: limits.answer_bytes,
            max_reads: 16,
            max_wait: Duration::from_secs(60),
            stall_timeout: Duration::from_secs(60),
            from_backup: false,
            backup: None,
            reject: None,
            checksum_version: 0,
        }
    }
}

impl StoreOptions {
    pub(super) fn validate(&self) -> Result<(), &'static str> {
        if self.log_bytes == 0 || self.max_reads == 0 || self.stall_timeout.is_zero() {
            return Err("log_bytes, max_reads and stall_timeout must not be zero");
        }
        match self.log_bytes_max / 3 < self.log_bytes {
            true => Err("log_bytes_max must be at least three times log_bytes"),
            false => Ok(()),
        }
    }

    pub(super) fn limits(&self) -> Limits {
        let mut limits = Limits::default();
        limits.log_bytes = self.log_bytes;
        limits.log_bytes_max = self.log_bytes_max;
        // One full window of waiting requests must not count as a backlog.
        limits.backlog_bytes = self.log_bytes.max(self.tuning.max_waiting_bytes as u64);
        limits.answers = self.tuning.max_sessions as usize;
        limits.answer_bytes = self.answer_bytes;
        limits
    }
}
