//! The mapping from Raft's machine to its rules.

use crate::configurations::Configurations;
use crate::logs::{Applied, EMPTY};
use crate::mapping::{Mapped, register};
use crate::members::value;
use crate::{Departure, Mapping};
use quorate_machine::NodeId;
use quorate_proof::{Execution, Interpretation, Rules};
use quorate_raft::{Durable, Entry, Index, Payload, Raft, Record, StateMachine};
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::raft);

/// Follows a Raft group that replicates `S`, through any changes of members.
#[derive(Clone)]
pub struct RaftMapping<S: StateMachine> {
    rules: Execution<'static>,
    world: Configurations<S::Command>,
    applied: Applied,
    /// The longest log that the rules have committed.
    committed: u64,
}

impl<S: StateMachine> Hash for RaftMapping<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.rules, &self.world, &self.applied, self.committed).hash(hasher);
    }
}

impl<S: StateMachine> RaftMapping<S> {
    fn take(&mut self, action: &str, arguments: &[u64]) -> Mapped {
        Ok(self.rules.take(&self.world, action, arguments)?)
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
        let mut old = match self.rules.has("began", &[n, term]) {
            true => self.world.logs.latest(term),
            false => self.asked(n, term),
        };
        let voted = self
            .world
            .logs
            .members
            .set(|m| self.rules.has("voted", &[m, term, n]));
        if !self.rules.has("won", &[n, term]) {
            let [latest, before] = self.world.of(old);
            self.take("win", &[n, term, voted, old, latest, before])?;
        }
        for entry in raft.log().after(Index(self.world.logs.length(old))) {
            self.check_voters(entry)?;
            let new = self.world.logs.extended(old, entry);
            if !self.rules.has("began", &[n, term]) {
                let won = self.rules.facts("won", &[n, term]).next();
                let voted = won.map_or(voted, |fact| fact[2]);
                self.take("lead", &[n, term, voted, old, new])?;
            } else if self.world.logs.configuration(new) == new {
                self.reconfigure(n, term, new, raft.commit())?;
            } else {
                self.take("append", &[n, term, old, new])?;
            }
            self.world.logs.lead(term, new);
            old = new;
        }
        Ok(())
    }

    /// Leaves the rules if an entry gives a vote to a node whose disk the link does not see.
    fn check_voters(&self, entry: &Entry<S::Command>) -> Mapped {
        let Payload::Members(members) = &entry.payload else {
            return Ok(());
        };
        let is_known = |voter: &NodeId| self.world.logs.members.all().contains(&value(*voter));
        match members.voters.iter().chain(&members.outgoing).all(is_known) {
            true => Ok(()),
            false => Err(Departure::Unproved("a new voter whose steps are not known")),
        }
    }

    /// Appends the configuration at the end of `new`. Only what the leader knows to be committed justifies that.
    fn reconfigure(&mut self, n: u64, term: u64, new: u64, commit: Index) -> Mapped {
        let (old, [_, before]) = (self.world.logs.parent(new), self.world.of(new));
        // One step can commit a joint configuration, leave it, and commit further entries without the old voters. So the
        // base is the shortest log that the change needs. The guards of `reconfigure` refuse a shorter one.
        let logs = &self.world.logs;
        let needed = logs.length(before).max(logs.length(logs.first(term)));
        let base = logs.truncated(old, needed.min(commit.0));
        if needed <= commit.0 {
            self.commit(n, base)?;
        }
        self.take("reconfigure", &[n, term, old, new, new, before, base])
    }

    fn acknowledged(&self, log: u64) -> u64 {
        let members = &self.world.logs.members;
        members.set(|m| self.rules.has("acked", &[m, log]))
    }

    fn commit(&mut self, n: u64, new: u64) -> Mapped {
        let (set, [latest, before]) = (self.acknowledged(new), self.world.of(new));
        self.take("commit", &[n, new, set, latest, before, self.committed])?;
        if self.world.logs.is_prefix(self.committed, new) {
            self.committed = new;
        }
        Ok(())
    }

    fn apply(&mut self, n: u64, new: u64) -> Mapped {
        if !self.world.logs.is_prefix(new, self.committed) {
            let has_quorum = |_, log| {
                self.world
                    .commits(self.acknowledged(log), log, self.committed)
            };
            let (_, whole) = self.world.logs.committed_by(new, has_quorum);
            self.commit(n, whole)?;
        }
        self.take("apply", &[n, new, self.committed])
    }
}

impl<S: StateMachine> Mapping for RaftMapping<S> {
    type Machine = Raft<S>;

    const CHANGES_MEMBERS: bool = true;

    fn new(founders: &[NodeId], nodes: &[NodeId]) -> Self {
        let world = Configurations::new(founders, nodes);
        RaftMapping {
            rules: Execution::new(&RULES, &world),
            world,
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
            .world
            .logs
            .identify(&disk.log, end, old, unchanged.unwrap_or(end))?;
        if new == old {
            return Ok(());
        }
        self.take("store", &[n, old, new, self.world.logs.latest(term)])?;
        let mut prefix = new;
        while self.world.logs.last_term(prefix) == term && !self.rules.has("acked", &[n, prefix]) {
            self.take("acknowledge", &[n, new, prefix])?;
            prefix = self.world.logs.parent(prefix);
        }
        Ok(())
    }

    fn stepped(&mut self, node: NodeId, raft: &Raft<S>) -> Mapped {
        if raft.is_leader() {
            self.follow_leader(value(node), raft)?;
        }
        let (log, commit) = (raft.log(), raft.commit());
        match self
            .applied
            .advance(&mut self.world.logs, node, log, commit)?
        {
            Some(new) => self.apply(value(node), new),
            None => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        std::iter::once((&self.rules, &self.world as &dyn Interpretation))
    }
}
