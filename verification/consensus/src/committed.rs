//! The log of all entries that any node has ever committed, against which nodes and disks are checked.

use crate::Inspect;
use crate::inspect::snapshot_index;
use quorate_machine::{Machine, NodeId, Value, majority};
use quorate_replicated::{Consensus, Index, Members, StateMachine};

const CHANGED: &str = "state-machine safety: a committed entry changed in no step";
const BEYOND: &str = "a snapshot covers only entries that some node has committed";
const MISSING: &str = "a node has the entries that it has committed";
const DECREASED: &str = "the commit index never decreases";

/// The reasons for which [`Committed::check`] refuses a step.
pub(crate) const STEP_PROPERTIES: &[&str] = &[CHANGED, BEYOND, MISSING, DECREASED];

/// The entries that any node has committed, from index 1. Crashes do not affect it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed<E> {
    entries: Vec<E>,
}

impl<E: Value> Committed<E> {
    pub(crate) fn new(entries: Vec<E>) -> Self {
        Committed { entries }
    }

    /// The entries, from index 1.
    pub fn entries(&self) -> &[E] {
        &self.entries
    }

    /// The highest committed index.
    pub fn last(&self) -> Index {
        Index(self.entries.len() as u64)
    }

    /// Checks a node against the entries so far. `before` is its commit index before its latest step.
    pub(crate) fn check<S: StateMachine, I: Inspect<S, Entry = E>>(
        &self,
        before: Index,
        machine: &I::Machine,
    ) -> Result<(), &'static str> {
        let base = snapshot_index(machine);
        if machine.commit() < before {
            return Err(DECREASED);
        }
        if base > self.last() {
            return Err(BEYOND);
        }
        for index in base.0 + 1..=machine.commit().0 {
            let entry = I::committed(machine, Index(index)).ok_or(MISSING)?;
            let first = self.entries.get(index as usize - 1);
            if first.is_some_and(|first| *first != entry) {
                return Err(CHANGED);
            }
        }
        Ok(())
    }

    /// Adds the entries that `machine` is the first to commit.
    pub(crate) fn record<S: StateMachine, I: Inspect<S, Entry = E>>(
        &mut self,
        machine: &I::Machine,
    ) {
        let new = self.last().0 + 1..=machine.commit().0;
        let new = new.map_while(|index| I::committed(machine, Index(index)));
        self.entries.extend(new);
    }

    /// The last committed change of members, with its index.
    pub(crate) fn members<S: StateMachine, I: Inspect<S, Entry = E>>(
        &self,
    ) -> Option<(Index, &Members)> {
        let mut entries = self.entries.iter().enumerate().rev();
        entries.find_map(|(slot, entry)| Some((Index(slot as u64 + 1), I::members(entry)?)))
    }

    /// The first entry that is not on a quorum of disks. `stores` tells whether a node's disk passes the given test.
    ///
    /// The quorum is that of the last committed configuration. If that is a joint one, both of its majorities have the
    /// entries up to it. For later entries the new majority is enough, because the leader may have left the joint
    /// configuration.
    pub(crate) fn first_volatile<S: StateMachine, I: Inspect<S, Entry = E>>(
        &self,
        founders: &[NodeId],
        stores: impl Fn(NodeId, &dyn Fn(&<I::Machine as Machine>::Durable) -> bool) -> bool,
    ) -> Option<(Index, &E)> {
        let members = self.members::<S, I>();
        let voters = members.map_or(founders, |(_, members)| &members.voters);
        let mut entries = (1..).map(Index).zip(&self.entries);
        entries.find(|(index, entry)| {
            let has = |node| stores(node, &|disk| I::stores(disk, *index, entry));
            match members {
                Some((at, members)) if *index <= at => !members.decide(has),
                _ => voters.iter().filter(|voter| has(**voter)).count() < majority(voters.len()),
            }
        })
    }
}

/// Describes how the applied prefixes of two nodes contradict each other, if they do.
pub(crate) fn disagreement<S: StateMachine, I: Inspect<S>>(
    one: &I::Machine,
    other: &I::Machine,
) -> Option<String> {
    let base = snapshot_index(one).max(snapshot_index(other));
    let commit = one.commit().min(other.commit());
    for index in (base.0 + 1..=commit.0).map(Index) {
        if let (Some(a), Some(b)) = (I::committed(one, index), I::committed(other, index))
            && a != b
        {
            return Some(format!("have committed {a:?} and {b:?} at {index}"));
        }
    }
    let (a, b) = (one.replicated(), other.replicated());
    (one.commit() == other.commit() && a != b)
        .then(|| format!("have applied the log up to {commit}, with the results {a:?} and {b:?}"))
}
