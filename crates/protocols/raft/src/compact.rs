//! Rewriting a short log, so that the disk can delete the records of other groups.
//!
//! Several groups can share one disk, which keeps everything after the oldest record that a group still needs. A long
//! log frees its old records with [snapshots](crate::snapshot), but a log that hardly grows may never reach its next
//! snapshot. Such a log is therefore written again unchanged, in one step.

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
