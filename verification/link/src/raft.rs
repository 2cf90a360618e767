//! The mapping from Raft's machine to its rules.

use crate::logs::{Applied, EMPTY, Logs};
use crate::mapping::{Mapped, NEW_MEMBERS, register};
use crate::members::value;
use crate::{Departure, Mapping};
use quorate_machine::NodeId;
use quorate_proof::{Execution, Interpretation, Rules};
use quorate_raft::{Durable, Index, Payload, Raft, Record, StateMachine};
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::raft);

/// Follows a Raft group that replicates `S`, up to its first change of members.
#[derive(Clone)]
pub struct RaftMapping<S: StateMachine> {
    rules: Execution<'static>,
    logs: Logs<S::Command>,
    applied: Applied,
    /// The longest log that the rules have committed.
    committed: u64,
}

impl<S: StateMachine> Hash for RaftMapping<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.rules, &self.logs, &self.applied, self.committed).hash(hasher);
    }
}

impl<S: StateMachine> RaftMapping<S> {
    fn take(&mut self, action: &str, arguments: &[u64]) -> Mapped {
        Ok(self.rules.take(&self.logs, action, arguments)?)
    }

    /// The log with which a candidate has asked for votes in a term.
    fn asked(&self, candidate: u64, term: u64) -> u64 {
        let fact = self.rules.facts("asked", &[candidate, term]).next();
        fact.map_or(EMPTY, |fact| fact[2])
    }

    fn follow_vote(&mut self, n: u64, term: u64, vote: Option<u64>) -> Mapped {
        let [now, log] = ["term", "log"].map(|name| register(&self.rules, name, n));
        let vote = vote.filter(|vote| !self.rules.has("voted", &[n, term, *vote]));
        if vote == Some(n) {
            return self.take("stand", &[n, now, term, log]);
        }
        if term != now {
            self.take("advance", &[n, now, term])?;
        }
        match vote {
            Some(c) => self.take("vote", &[n, term, log, c, self.asked(c, term)]),
            None => Ok(()),
        }
    }

    /// Follows the entries that a leader has appended in memory.
    fn follow_leader(&mut self, n: u64, raft: &Raft<S>) -> Mapped {
        let term = raft.term().0;
        let mut old = match self.rules.has("won", &[n, term]) {
            true => self.logs.latest(term),
            false => self.asked(n, term),
        };
        for entry in raft.log().after(Index(self.logs.length(old))) {
            if matches!(entry.payload, Payload::Members(_)) {
                return Err(Departure::Unproved(NEW_MEMBERS));
            }
            let new = self.logs.extended(old, entry);
            if self.rules.has("won", &[n, term]) {
                self.take("append", &[n, term, old, new])?;
            } else {
                let has_voted = |m| self.rules.has("voted", &[m, term, n]);
                let quorum = self.logs.members.quorum(has_voted);
                self.take("win", &[n, term, quorum, old, new])?;
            }
            self.logs.lead(term, new);
            old = new;
        }
        Ok(())
    }

    fn apply(&mut self, n: u64, new: u64) -> Mapped {
        if !self.logs.is_prefix(new, self.committed) {
            let has_acked = |m, _, log| self.rules.has("acked", &[m, log]);
            let (term, whole) = self.logs.committed_by(new, has_acked);
            let quorum = self.logs.members.quorum(|m| has_acked(m, term, whole));
            self.take("commit", &[n, whole, quorum])?;
            self.committed = whole;
        }
        self.take("apply", &[n, new, self.committed])
    }
}

impl<S: StateMachine> Mapping for RaftMapping<S> {
    type Machine = Raft<S>;

    fn new(members: &[NodeId]) -> Self {
        let logs = Logs::new(members);
        RaftMapping {
            rules: Execution::new(&RULES, &logs),
            logs,
            applied: Applied::default(),
            committed: EMPTY,
        }
    }

    fn synced(
        &mut self,
        node: NodeId,
        records: &[Record<S::Command>],
        disk: &Durable<S::Command>,
    ) -> Mapped {
        let (n, term, end) = (value(node), disk.term.0, disk.log.last().index);
        self.follow_vote(n, term, disk.vote.map(value))?;
        let unchanged = records.iter().map(|record| match record {
            Record::Append { after, .. } => *after,
            _ => end,
        });
        let (old, unchanged) = (register(&self.rules, "log", n), unchanged.min());
        let new = self
            .logs
            .identify(&disk.log, end, old, unchanged.unwrap_or(end))?;
        if new == old {
            return Ok(());
        }
        self.take("store", &[n, old, new, self.logs.latest(term)])?;
        let mut prefix = new;
        while self.logs.last_term(prefix) == term && !self.rules.has("acked", &[n, prefix]) {
            self.take("acknowledge", &[n, new, prefix])?;
            prefix = self.logs.parent(prefix);
        }
        Ok(())
    }

    fn stepped(&mut self, node: NodeId, raft: &Raft<S>) -> Mapped {
        if raft.is_leader() {
            self.follow_leader(value(node), raft)?;
        }
        let (log, commit) = (raft.log(), raft.commit());
        match self.applied.advance(&mut self.logs, node, log, commit)? {
            Some(new) => self.apply(value(node), new),
            None => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        std::iter::once((&self.rules, &self.logs as &dyn Interpretation))
    }
}
