//! This node's access to the barrier of the shared archive.
//!
//! The table records the first hour that each member has not finished uploading. The same log orders joins and removals. So a new
//! member starts at the first incomplete hour, and the removal of a member with a queue is recorded as a loss.

use crate::{AdminError, Cluster};
use quorate::replica::RoleName;
use quorate_ownership::{ArchiveReport, Command, Response};

impl Cluster {
    /// Whether this node leads the Raft group, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.0.replica.status().role == RoleName::Leader
    }

    /// Reports to the [barrier](quorate_ownership::Barrier) of the archive. [`Cluster::table`] reflects it afterwards.
    ///
    /// # Errors
    ///
    /// If the Raft group has no leader, or the table refuses the report.
    pub async fn report_archive(&self, report: ArchiveReport) -> Result<(), AdminError> {
        match self.0.submit(Command::Archive(report)).await? {
            Response::Refused(refusal) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}
