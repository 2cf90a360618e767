//! Multi-Paxos as an implementation of [`Consensus`].

use crate::{Ballot, Consensus, Message, MultiPaxos, Record, Role, Timer};
use quorate_machine::NodeId;
use quorate_replicated::{
    Contents, Index, Payload, Replicated, RoleName, Snapshot, StateMachine, Term, versions,
};
use std::sync::Arc;

impl<S: StateMachine> Consensus<S> for MultiPaxos<S> {
    const NAME: &'static str = "multi-paxos";
    const HAS_CONTENTS: bool = true;
    const HAS_READ_INDEX: bool = true;

    fn replicated(&self) -> &Replicated<S> {
        &self.replicated
    }

    fn commit(&self) -> Index {
        self.executed
    }

    /// Votes of earlier ballots do not count on a follower, because the leader may put new commands into their slots.
    fn last_index(&self) -> Index {
        match &self.role {
            Role::Leader(leader) => leader.proposed.max(leader.recovered),
            _ => self.slots.end_of_run(self.promised, self.chosen),
        }
    }

    fn term(&self) -> Term {
        self.promised.into()
    }

    fn role_name(&self) -> RoleName {
        match self.role {
            Role::Follower => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    fn snapshot(&self) -> Option<&Arc<Snapshot>> {
        self.snapshot.as_ref()
    }

    fn payload(&self, index: Index) -> Option<&Payload<S::Command>> {
        self.slots.get(index).map(|vote| &vote.value)
    }

    fn commit_timer(&self) -> Option<Timer> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        // Heartbeats also measure the leader's disk, and the time until a repair is sent again.
        let mut progress = leader.progress.iter();
        let is_repairing = progress.any(|of| of.is_active && of.has_hole());
        (!is_repairing && !leader.race.is_running()).then_some(Timer::Heartbeat)
    }

    fn election_timer(&self) -> Option<Timer> {
        let is_idle = matches!(self.role, Role::Follower | Role::PreCandidate(_));
        (is_idle && self.leader.is_none()).then_some(Timer::Election)
    }

    fn raise_term(durable: &Self::Durable, term: Term) -> Option<Self::Record> {
        let (ballot, chosen) = (Ballot(term.0), durable.chosen);
        (durable.promised < ballot).then_some(Record::Promised { ballot, chosen })
    }

    fn contents(message: &Self::Message) -> Contents {
        match message {
            Message::Accept(accept) if !accept.run.values.is_empty() => Contents::Entries,
            Message::Install { part, .. } => Contents::Snapshot(part.at.index),
            _ => Contents::Other,
        }
    }

    fn progress_in(&self, message: &Self::Message) -> Option<quorate_replicated::EntryProgress> {
        use quorate_replicated::EntryProgress::{Committed, Durable};
        match message {
            _ if message.ballot() < self.promised => None,
            Message::Accepted(accepted) => Some(Durable(accepted.through.max(accepted.last))),
            Message::Accept(accept) => Some(Committed(accept.chosen)),
            _ => None,
        }
    }

    fn version_in_message(message: &Self::Message) -> u16 {
        match message {
            Message::Accept(accept) => versions::in_payloads(&accept.run.values),
            Message::Promise(promise) => {
                versions::in_payloads(promise.votes.iter().flat_map(|run| &run.values))
            }
            Message::Install { part, .. } => versions::in_part(part),
            _ => versions::FIRST,
        }
    }

    fn version_in_record(record: &Self::Record) -> u16 {
        match record {
            Record::Accepted { run, .. } => versions::in_payloads(&run.values),
            Record::SnapshotPart(part) => versions::in_part(part),
            _ => versions::FIRST,
        }
    }
}
