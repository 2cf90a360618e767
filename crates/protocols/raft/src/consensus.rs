//! Raft as an implementation of [`Consensus`].

use crate::{
    Consensus, Flow, Index, Message, Payload, Raft, Record, Replicated, Role, RoleName, Snapshot,
    StateMachine, Term, Timer,
};
use quorate_machine::NodeId;
use quorate_replicated::{Contents, versions};
use std::sync::Arc;

impl<S: StateMachine> Consensus<S> for Raft<S> {
    const NAME: &'static str = "raft";
    const HAS_CONTENTS: bool = true;
    const HAS_READ_INDEX: bool = true;

    fn replicated(&self) -> &Replicated<S> {
        &self.replicated
    }

    fn commit(&self) -> Index {
        self.commit
    }

    fn last_index(&self) -> Index {
        self.log.last().index
    }

    fn term(&self) -> Term {
        self.term
    }

    fn role_name(&self) -> RoleName {
        Raft::role_name(self)
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn snapshot(&self) -> Option<&Arc<Snapshot>> {
        self.snapshot.as_ref()
    }

    fn payload(&self, index: Index) -> Option<&Payload<S::Command>> {
        self.log.get(index).map(|entry| &entry.payload)
    }

    fn commit_timer(&self) -> Option<Timer> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        // The caller fires the returned timer early. So return `None` while the leader sends a snapshot or measures the
        // speed of its disk. Both tasks use heartbeats as their clock, and an extra heartbeat would make that clock run
        // fast.
        let receives = |flow| matches!(flow, Flow::Snapshot { .. });
        let receives = leader.progress().iter().any(|of| receives(of.flow));
        (!receives && !leader.is_timing_its_disk()).then_some(Timer::Heartbeat)
    }

    /// Firing the timer early is harmless only with [`Config::pre_vote`](crate::Config::pre_vote). Without it, each firing
    /// begins a new term.
    fn election_timer(&self) -> Option<Timer> {
        (self.leader.is_none() && self.promise.is_none()).then_some(Timer::Election)
    }

    fn raise_term(durable: &Self::Durable, term: Term) -> Option<Self::Record> {
        (durable.term < term).then_some(Record::Vote { term, vote: None })
    }

    fn contents(message: &Self::Message) -> Contents {
        match message {
            Message::Append { entries, .. } if !entries.is_empty() => Contents::Entries,
            Message::Install { part, .. } => Contents::Snapshot(part.at.index),
            _ => Contents::Other,
        }
    }

    fn progress_in(&self, message: &Self::Message) -> Option<quorate_replicated::EntryProgress> {
        use quorate_replicated::EntryProgress::{Committed, Durable};
        match message {
            Message::Appended { term, matched, .. } if *term == self.term => {
                Some(Durable(*matched))
            }
            Message::Append { term, commit, .. } if *term >= self.term => Some(Committed(*commit)),
            _ => None,
        }
    }

    fn version_in_message(message: &Self::Message) -> u16 {
        match message {
            Message::Append { entries, .. } => versions::in_entries(entries),
            Message::Install { part, .. } => versions::in_part(part),
            _ => versions::FIRST,
        }
    }

    fn version_in_record(record: &Self::Record) -> u16 {
        match record {
            Record::Append { entries, .. } => versions::in_entries(entries),
            Record::SnapshotPart(part) => versions::in_part(part),
            _ => versions::FIRST,
        }
    }
}
