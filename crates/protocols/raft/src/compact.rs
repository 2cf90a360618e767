//! Rewriting a short log, which would keep the disk from releasing the records of other groups.
//!
//! A long log is compacted by [snapshots](crate::snapshot). One that hardly grows would wait for its next one for ever,
//! and the disk keeps all that other groups write after it. So it is written anew as it is, in one step.

use crate::{Config, Payload, Raft, Record, StateMachine};

/// A log and a snapshot of more bytes are not written at once.
const BYTES_MAX: usize = 16 << 20;

/// Approximate size of an entry without its command.
const ENTRY_BYTES: usize = 64;

/// More entries are too many, whatever is in them.
const ENTRIES_MAX: u64 = (BYTES_MAX / ENTRY_BYTES) as u64;

impl<S: StateMachine> Raft<S> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact). Nothing if there is too much, or a snapshot under way.
    pub(crate) fn compacted(&self, config: &Config<S>) -> Vec<Record<S::Command>> {
        if self.log.last().index.0 - self.log.base().index.0 > ENTRIES_MAX {
            return Vec::new();
        }
        let commands = self.log.entries().map(|entry| match &entry.payload {
            Payload::Write { command, .. } => ENTRY_BYTES + S::size_bytes(command),
            _ => ENTRY_BYTES,
        });
        let parts = self.snapshot.iter().flat_map(|snapshot| &snapshot.parts);
        let bytes: usize = commands.chain(parts.map(|part| part.len())).sum();
        if bytes > BYTES_MAX || self.is_writing_snapshot() {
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
