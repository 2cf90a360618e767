//! Logs as values of the rules of Raft and ZAB.
//!
//! A log is identified by all its entries, and not by its last position, which would assume log matching. Only a
//! snapshot is identified by its position, because it has no entries.

use crate::Departure;
use crate::members::Members;
use quorate_machine::{NodeId, Value};
use quorate_proof::Interpretation;
use quorate_replicated::{Entry, Index, Log, Payload, Position};
use std::collections::{BTreeMap, BTreeSet};

/// The value of the log without entries.
pub(crate) const EMPTY: u64 = 0;

/// Every log of a run. A log's value is its place in `logs`.
#[derive(Clone, Hash)]
pub(crate) struct Logs<C> {
    pub(crate) members: Members,
    logs: Vec<Vertex<C>>,
    /// The empty log, and the logs that end with a configuration.
    configurations: Vec<u64>,
    /// The first and the latest log of the leader of each term.
    leaders: BTreeMap<u64, (u64, u64)>,
}

#[derive(Clone, Hash)]
struct Vertex<C> {
    /// The last entry.
    entry: Option<Entry<C>>,
    length: u64,
    parent: u64,
    /// An ancestor, chosen so that any ancestor is reached in a logarithmic number of hops (Myers, "An applicative
    /// random-access stack", 1983).
    jump: u64,
    children: Vec<u64>,
    /// The longest prefix that ends with a configuration, or the empty log.
    configuration: u64,
}

impl<C: Value> Logs<C> {
    pub(crate) fn new(members: &[NodeId]) -> Self {
        let empty = Vertex {
            entry: None,
            length: 0,
            parent: EMPTY,
            jump: EMPTY,
            children: Vec::new(),
            configuration: EMPTY,
        };
        Logs {
            members: Members::new(members),
            logs: vec![empty],
            configurations: vec![EMPTY],
            leaders: BTreeMap::new(),
        }
    }

    fn vertex(&self, log: u64) -> &Vertex<C> {
        &self.logs[log as usize]
    }

    pub(crate) fn length(&self, log: u64) -> u64 {
        self.vertex(log).length
    }

    pub(crate) fn last_term(&self, log: u64) -> u64 {
        let entry = self.vertex(log).entry.as_ref();
        entry.map_or(0, |entry| entry.term.0)
    }

    /// `log` without its last entry.
    pub(crate) fn parent(&self, log: u64) -> u64 {
        self.vertex(log).parent
    }

    /// The longest prefix of `log` that ends with a configuration, or the empty log.
    pub(crate) fn configuration(&self, log: u64) -> u64 {
        self.vertex(log).configuration
    }

    pub(crate) fn configurations(&self) -> &[u64] {
        &self.configurations
    }

    /// The configuration in the last entry of `log`, if that has one.
    pub(crate) fn members_at(&self, log: u64) -> Option<&quorate_replicated::Members> {
        match &self.vertex(log).entry.as_ref()?.payload {
            Payload::Members(members) => Some(members),
            _ => None,
        }
    }

    /// The first `length` entries of `log`, or all of them.
    pub(crate) fn truncated(&self, mut log: u64, length: u64) -> u64 {
        while self.length(log) > length {
            let Vertex { parent, jump, .. } = *self.vertex(log);
            log = if self.length(jump) >= length {
                jump
            } else {
                parent
            };
        }
        log
    }

    pub(crate) fn is_prefix(&self, prefix: u64, log: u64) -> bool {
        self.truncated(log, self.length(prefix)) == prefix
    }

    pub(crate) fn extended(&mut self, log: u64, entry: &Entry<C>) -> u64 {
        let mut children = self.vertex(log).children.iter().copied();
        if let Some(known) = children.find(|one| self.vertex(*one).entry.as_ref() == Some(entry)) {
            return known;
        }
        let near = self.vertex(log).jump;
        let far = self.vertex(near).jump;
        let [own, to_near, to_far] = [log, near, far].map(|one| self.length(one));
        let new = self.logs.len() as u64;
        let mut configuration = self.configuration(log);
        if let Payload::Members(_) = entry.payload {
            configuration = new;
            self.configurations.push(new);
        }
        self.logs[log as usize].children.push(new);
        self.logs.push(Vertex {
            entry: Some(entry.clone()),
            length: own + 1,
            parent: log,
            jump: if own - to_near == to_near - to_far {
                far
            } else {
                log
            },
            children: Vec::new(),
            configuration,
        });
        new
    }

    /// The prefix of `log` that ends at `position`, if there is one.
    fn at(&self, log: u64, position: Position) -> Option<u64> {
        let prefix = self.truncated(log, position.index.0);
        let found = (self.last_term(prefix), self.length(prefix));
        (found == (position.term.0, position.index.0)).then_some(prefix)
    }

    /// The value of `log` up to `end`. Its entries up to `unchanged` are taken to be those of `earlier`, so that a step
    /// costs time only for its new entries.
    pub(crate) fn identify(
        &mut self,
        log: &Log<C>,
        end: Index,
        earlier: u64,
        unchanged: Index,
    ) -> Result<u64, Departure> {
        let (base, kept) = (
            log.base(),
            unchanged.min(end).min(Index(self.length(earlier))),
        );
        let known = self.at(earlier, log.position(kept));
        let known = known.or_else(|| self.at(earlier, base));
        let known = known.or_else(|| self.at(self.latest(base.term.0), base));
        let mut value = known.ok_or_else(|| {
            Departure::Unmapped(format!("no leader had the snapshot's entry {base:?}"))
        })?;
        let missing = end.0.saturating_sub(self.length(value));
        for entry in log.after(Index(self.length(value))).take(missing as usize) {
            value = self.extended(value, entry);
        }
        Ok(value)
    }

    /// Notes that the leader of `term` has this log now.
    pub(crate) fn lead(&mut self, term: u64, log: u64) {
        self.leaders.entry(term).or_insert((log, log)).1 = log;
    }

    /// The first log of the leader of `term`; the empty log if the term has no leader.
    pub(crate) fn first(&self, term: u64) -> u64 {
        self.leaders.get(&term).map_or(EMPTY, |(first, _)| *first)
    }

    /// The latest log of the leader of `term`; the empty log if the term has no leader.
    pub(crate) fn latest(&self, term: u64) -> u64 {
        self.leaders.get(&term).map_or(EMPTY, |(_, latest)| *latest)
    }

    /// A term and a log of its leader that commit `log`, given which of them a quorum has acknowledged. If there is none,
    /// the result is `log` itself, which the rules refuse to commit.
    pub(crate) fn committed_by(
        &self,
        log: u64,
        has_quorum: impl Fn(u64, u64) -> bool,
    ) -> (u64, u64) {
        let leaders = self.leaders.range(self.last_term(log)..);
        let leaders = leaders.filter(|(_, (_, latest))| self.is_prefix(log, *latest));
        let mut shortest = leaders.map(|(term, (first, _))| match self.is_prefix(log, *first) {
            true => (*term, *first),
            false => (*term, log),
        });
        shortest
            .find(|(term, whole)| has_quorum(*term, *whole))
            .unwrap_or((self.last_term(log), log))
    }
}

impl<C: Value> Interpretation for Logs<C> {
    fn values(&self, sort: &str) -> Vec<u64> {
        let logs = 0..self.logs.len() as u64;
        match sort {
            "Log" => logs.collect(),
            "Term" | "Epoch" => {
                Vec::from_iter(BTreeSet::from_iter(logs.map(|log| self.last_term(log))))
            }
            _ => self.members.values(sort),
        }
    }

    fn holds(&self, relation: &str, arguments: &[u64]) -> bool {
        match (relation, arguments) {
            ("le", &[a, b]) => a <= b,
            ("member", &[node, quorum]) => self.members.is_member(node, quorum),
            ("prefix", &[a, b]) => self.is_prefix(a, b),
            ("not_longer", &[a, b]) => self.length(a) <= self.length(b),
            ("extends", &[a, b]) => a != EMPTY && self.parent(a) == b,
            _ => unreachable!("the rules have no fixed relation {relation}"),
        }
    }

    fn value(&self, function: &str, argument: Option<u64>) -> u64 {
        match (function, argument) {
            ("zero", None) => 0,
            ("empty", None) => EMPTY,
            ("last", Some(log)) => self.last_term(log),
            _ => unreachable!("the rules have no function {function}"),
        }
    }

    fn display(&self, sort: &str, value: u64) -> String {
        match sort {
            "Log" => format!("log to i{}@t{}", self.length(value), self.last_term(value)),
            _ => self.members.display(sort, value),
        }
    }
}

/// The log that each node has applied.
#[derive(Clone, Default, Hash)]
pub(crate) struct Applied(BTreeMap<NodeId, u64>);

impl Applied {
    /// The value of `log` up to `commit`, if the node's commit index has changed.
    pub(crate) fn advance<C: Value>(
        &mut self,
        logs: &mut Logs<C>,
        node: NodeId,
        log: &Log<C>,
        commit: Index,
    ) -> Result<Option<u64>, Departure> {
        let applied = self.0.entry(node).or_insert(EMPTY);
        if logs.length(*applied) == commit.0 {
            return Ok(None);
        }
        *applied = logs.identify(log, commit, *applied, commit)?;
        Ok(Some(*applied).filter(|applied| *applied != EMPTY))
    }
}
