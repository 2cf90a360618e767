//! Rewriting a short log, so that the disk can delete the records of other groups.
//!
//! This module writes a short log to disk again, unchanged and in one step, so that its old records can be deleted.
//! That matters when several Raft groups share one disk. The disk deletes records oldest first, so one group's old
//! record can block the deletion of all later records. [Snapshots](crate::snapshot) do not solve this problem, because
//! a log that hardly grows may never reach its next snapshot.

use crate::{Config, Raft, Record, StateMachine};
use quorate_replicated::batch::is_small_log;

impl<S: StateMachine> Raft<S> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact). Returns no records if the log and its snapshot are
    /// too large, or if a snapshot is being written.
    pub(crate) fn compaction_records(&self, config: &Config<S>) -> Vec<Record<S::Command>> {
        let payloads = self.log.entries().map(|entry| &entry.payload);
        if !is_small_log::<S>(self.snapshot.as_deref(), payloads) || self.is_writing_snapshot() {
            return Vec::new();
        }
        let (term, vote) = (self.term, self.vote);
        let at = self.log.base();
        let mut records = vec![match self.snapshot {
            None => Record::Vote { term, vote },
            Some(_) => Record::SnapshotBegun {
                at,
                own: true,
                term,
                vote,
            },
        }];
        let mut after = at.index;
        while after < self.log.last().index {
            let entries = crate::replication::batch(config, self.log.after(after), usize::MAX);
            let next = after.plus(entries.len());
            records.push(Record::Append { after, entries });
            after = next;
        }
        if let Some(snapshot) = &self.snapshot {
            let parts = (0..).map_while(|number| snapshot.part(number));
            records.extend(parts.map(|part| Record::SnapshotPart(Box::new(part))));
            records.push(Record::SnapshotComplete);
        }
        records
    }
}
