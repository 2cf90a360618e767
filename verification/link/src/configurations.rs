//! Raft's configurations as values of the rules.
//!
//! A configuration is the log that ends with its entry. A set of nodes or of voters has one bit for each node.

use crate::logs::{EMPTY, Logs};
use crate::members::value;
use quorate_machine::{NodeId, Value};
use quorate_proof::Interpretation;
use std::collections::BTreeSet;

/// The logs of a run, and the configurations in them.
#[derive(Clone, Hash)]
pub(crate) struct Configurations<C> {
    pub(crate) logs: Logs<C>,
    /// The voters of the initial configuration.
    founders: u64,
}

/// This does not call the machine's own function, whose mistakes the rules must notice.
fn is_majority(set: u64, voters: u64) -> bool {
    2 * (set & voters).count_ones() > voters.count_ones()
}

impl<C: Value> Configurations<C> {
    pub(crate) fn new(founders: &[NodeId], nodes: &[NodeId]) -> Self {
        let logs = Logs::new(nodes);
        let mut new = Configurations { logs, founders: 0 };
        new.founders = new.set(founders);
        new
    }

    fn set(&self, nodes: &[NodeId]) -> u64 {
        let is_included = |node| nodes.iter().any(|one| value(*one) == node);
        self.logs.members.set(is_included)
    }

    /// The old and the new voters of a configuration.
    fn voters(&self, configuration: u64) -> [u64; 2] {
        match self.logs.members_at(configuration) {
            None => [self.founders; 2],
            Some(members) if members.outgoing.is_empty() => [self.set(&members.voters); 2],
            Some(members) => [self.set(&members.outgoing), self.set(&members.voters)],
        }
    }

    /// The latest configuration of a log, and the one that it follows.
    pub(crate) fn of(&self, log: u64) -> [u64; 2] {
        let latest = self.logs.configuration(log);
        [latest, self.logs.configuration(self.logs.parent(latest))]
    }

    /// Whether the acknowledgements of `set` commit `log`, if the prefix `committed` is committed already.
    pub(crate) fn commits(&self, set: u64, log: u64, committed: u64) -> bool {
        let configuration = self.logs.configuration(log);
        let [old, new] = self.voters(configuration);
        let is_committed = configuration != EMPTY && self.logs.is_prefix(configuration, committed);
        is_majority(set, new) && (is_committed || is_majority(set, old))
    }

    /// The voters of all configurations.
    fn all_voters(&self) -> BTreeSet<u64> {
        let configurations = self.logs.configurations().iter();
        configurations.flat_map(|one| self.voters(*one)).collect()
    }

    /// The sets on which the axioms are evaluated. Large groups have too many subsets, so these are the ones that come
    /// closest to being disjoint majorities: the first and the last half of any voters, with and without one more node.
    fn halves(&self) -> BTreeSet<u64> {
        let mut sets = BTreeSet::new();
        for voters in self.all_voters() {
            let bits = (0..u64::BITS).map(|place| 1 << place);
            let bits = Vec::from_iter(bits.filter(|bit| voters & bit != 0));
            for size in [bits.len() / 2, bits.len() / 2 + 1] {
                sets.insert(bits.iter().take(size).sum());
                sets.insert(bits.iter().rev().take(size).sum());
            }
        }
        sets
    }
}

impl<C: Value> Interpretation for Configurations<C> {
    fn values(&self, sort: &str) -> Vec<u64> {
        match sort {
            "Configuration" => self.logs.configurations().to_vec(),
            "Voters" => Vec::from_iter(self.all_voters()),
            "NodeSet" => Vec::from_iter(self.halves()),
            _ => self.logs.values(sort),
        }
    }

    fn holds(&self, relation: &str, arguments: &[u64]) -> bool {
        match (relation, arguments) {
            ("majority", &[set, voters]) => is_majority(set, voters),
            ("latest", &[configuration, log]) => self.logs.configuration(log) == configuration,
            ("follows", &[later, earlier]) => self.of(later) == [later, earlier],
            _ => self.logs.holds(relation, arguments),
        }
    }

    fn value(&self, function: &str, argument: Option<u64>) -> u64 {
        match (function, argument) {
            ("entry", Some(configuration)) => configuration,
            ("old_voters", Some(configuration)) => self.voters(configuration)[0],
            ("new_voters", Some(configuration)) => self.voters(configuration)[1],
            _ => self.logs.value(function, argument),
        }
    }

    fn display(&self, sort: &str, value: u64) -> String {
        let nodes = |set| self.logs.display("Quorum", set);
        match sort {
            "NodeSet" | "Voters" => nodes(value),
            "Configuration" => match self.voters(value) {
                [old, new] if old == new => nodes(new),
                [old, new] => format!("{}→{}", nodes(old), nodes(new)),
            },
            _ => self.logs.display(sort, value),
        }
    }
}
