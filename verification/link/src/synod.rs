//! The steps that the rules of Paxos, Multi-Paxos and two-phase commit share.
//!
//! In Multi-Paxos the relations and actions have a slot after the node. So `slot` has one element there, and none in the
//! other two.

use crate::mapping::{Mapped, register};
use crate::members::Members;
use quorate_proof::{Execution, Interpretation, Rules};
use std::collections::BTreeSet;

/// The values of the two decisions on a transaction.
pub(crate) const COMMIT: u64 = 1;
pub(crate) const ABORT: u64 = 0;

/// How ballots are numbered.
#[derive(Clone, Copy, Hash)]
pub(crate) enum Ballots {
    /// The round is in the upper half of the number, and the owner's id in the lower half.
    RoundAndNode,
    /// The members own the numbers from 1 on in turn.
    InTurn,
}

/// The fixed facts about a transaction.
#[derive(Clone, Hash)]
pub(crate) struct Transaction {
    pub(crate) coordinator: u64,
    pub(crate) participants: Vec<u64>,
    pub(crate) is_blocking: bool,
}

#[derive(Clone, Hash)]
pub(crate) struct World {
    members: Members,
    ballots: Ballots,
    /// The ballots that were promised, for the axioms.
    used: BTreeSet<u64>,
    pub(crate) transaction: Option<Transaction>,
}

impl World {
    pub(crate) fn new(members: &Members, ballots: Ballots) -> Self {
        World {
            members: members.clone(),
            ballots,
            used: BTreeSet::from([0]),
            transaction: None,
        }
    }

    fn owner(&self, ballot: u64) -> Option<u64> {
        let (members, before) = (self.members.all(), ballot.checked_sub(1)?);
        Some(match self.ballots {
            Ballots::RoundAndNode => ballot & u64::from(u32::MAX),
            Ballots::InTurn => members[(before % members.len() as u64) as usize],
        })
    }
}

impl Interpretation for World {
    fn values(&self, sort: &str) -> Vec<u64> {
        match sort {
            "Ballot" => self.used.iter().copied().collect(),
            _ => self.members.values(sort),
        }
    }

    fn holds(&self, relation: &str, arguments: &[u64]) -> bool {
        match (relation, arguments, &self.transaction) {
            ("le", &[a, b], _) => a <= b,
            ("member", &[node, quorum], _) => self.members.is_member(node, quorum),
            ("owns", &[node, ballot], _) => self.owner(ballot) == Some(node),
            ("participant", [node], Some(txn)) => txn.participants.contains(node),
            ("blocking", [], Some(txn)) => txn.is_blocking,
            _ => unreachable!("the rules have no fixed relation {relation}"),
        }
    }

    fn value(&self, function: &str, _: Option<u64>) -> u64 {
        match (function, &self.transaction) {
            ("zero", _) => 0,
            ("commit", _) => COMMIT,
            ("abort", _) => ABORT,
            ("coordinator", Some(txn)) => txn.coordinator,
            _ => unreachable!("the rules have no constant {function}"),
        }
    }

    fn display(&self, sort: &str, value: u64) -> String {
        match (sort, self.ballots, self.owner(value)) {
            ("Ballot", Ballots::RoundAndNode, Some(owner)) => format!("{}.n{owner}", value >> 32),
            _ => self.members.display(sort, value),
        }
    }
}

/// One instance of rules that contain those of Paxos.
#[derive(Clone, Hash)]
pub(crate) struct Synod {
    pub(crate) rules: Execution<'static>,
    pub(crate) world: World,
}

fn arguments(node: u64, slot: &[u64], rest: &[u64]) -> Vec<u64> {
    [&[node], slot, rest].concat()
}

impl Synod {
    pub(crate) fn new(rules: &'static Rules, world: World) -> Self {
        let rules = Execution::new(rules, &world);
        Synod { rules, world }
    }

    pub(crate) fn instance(&self) -> (&Execution<'static>, &dyn Interpretation) {
        (&self.rules, &self.world)
    }

    pub(crate) fn take(&mut self, action: &str, arguments: &[u64]) -> Mapped {
        Ok(self.rules.take(&self.world, action, arguments)?)
    }

    fn has(&self, relation: &str, n: u64, slot: &[u64], rest: &[u64]) -> bool {
        self.rules.has(relation, &arguments(n, slot, rest))
    }

    fn promised(&self, n: u64) -> u64 {
        register(&self.rules, "promised", n)
    }

    /// The ballots in which `v` was proposed, each with its proposer.
    fn proposals(&self, slot: &[u64], v: u64) -> Vec<(u64, u64)> {
        let of = |p: &u64| self.rules.facts("proposed", &arguments(*p, slot, &[]));
        let facts = self.world.members.all().iter().flat_map(of);
        let facts = facts.filter(|fact| fact.last() == Some(&v));
        facts.map(|fact| (fact[fact.len() - 2], fact[0])).collect()
    }

    pub(crate) fn promise(&mut self, n: u64, b: u64) -> Mapped {
        self.world.used.insert(b);
        match self.promised(n) {
            now if now == b => Ok(()),
            now => self.take("promise", &[n, now, b]),
        }
    }

    pub(crate) fn propose(&mut self, n: u64, slot: &[u64], b: u64, v: u64) -> Mapped {
        if self.has("proposed", n, slot, &[b, v]) {
            return Ok(());
        }
        // The highest earlier proposal of the value leaves the fewest ballots in which a vote would contradict it.
        let earlier = self.proposals(slot, v).into_iter().filter(|one| one.0 < b);
        let (top, p) = earlier.max().unwrap_or((0, n));
        let members = self.world.members.clone();
        for &m in members.all() {
            // The rules decide which members can report.
            let _ = self.take("report", &arguments(m, slot, &[self.promised(m), top, b]));
        }
        let quorum = members.quorum(|m| self.has("reported", m, slot, &[top, b]));
        self.take("propose", &arguments(n, slot, &[b, v, quorum, top, p]))
    }

    /// A vote has become durable. It may be an old one that is written again.
    pub(crate) fn accept(&mut self, n: u64, slot: &[u64], b: u64, v: u64) -> Mapped {
        if self.has("accepted", n, slot, &[b, v]) {
            return Ok(());
        }
        let p = self.world.owner(b).unwrap_or(n);
        if p == n {
            self.propose(n, slot, b, v)?;
        }
        self.take("accept", &arguments(n, slot, &[self.promised(n), b, v, p]))
    }

    /// A node acts on `v` as the chosen value.
    pub(crate) fn learn(&mut self, n: u64, slot: &[u64], v: u64) -> Mapped {
        if self.rules.has("chosen", &[slot, &[v]].concat()) {
            return Ok(());
        }
        let members = &self.world.members;
        let has_accepted = |m, b| self.has("accepted", m, slot, &[b, v]);
        let votes = |b: &u64| {
            members
                .all()
                .iter()
                .filter(|m| has_accepted(**m, *b))
                .count()
        };
        let ballots = self.proposals(slot, v).into_iter().map(|(b, _)| b);
        let b = ballots.max_by_key(votes).unwrap_or(0);
        let quorum = members.quorum(|m| has_accepted(m, b));
        self.take("learn", &arguments(n, slot, &[b, v, quorum]))
    }
}
