//! Checks of the properties that depend on a group's past states as well as its current state. The model checker, the
//! simulator, the tests and the checker of recorded event logs all use this implementation.

use super::{committed_is_durable_among, leader_completeness};
use crate::{Entry, Index, Log, Members, Payload, Position, Raft, StateMachine, Term};
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An entry that some node has committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed<C> {
    /// The committed entry. Its own term may be earlier than the term in which it was committed (`by`).
    pub entry: Entry<C>,
    /// The term in which the entry was committed: the current term of the first node that committed it.
    pub by: Term,
}

/// Describes how a node's state contradicts the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// The violated property.
    pub property: &'static str,
    /// A description of the nodes and entries that are involved.
    pub detail: String,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.detail)
    }
}

/// All leaders and committed entries that a group has had. Unlike the nodes' own state, the history survives crashes.
///
/// Methods with a parameter `after` check only the entries after that index, so that a caller can check a long log
/// incrementally.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History<C> {
    committed: Vec<Committed<C>>,
    leaders: BTreeMap<Term, NodeId>,
    members: (Index, Arc<Members>),
}

impl<C: Clone + Eq + fmt::Debug> History<C> {
    /// Creates the history of a new group with the initial members `founders`.
    pub fn new(founders: impl IntoIterator<Item = NodeId>) -> Self {
        History {
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            members: (
                Index(0),
                Arc::new(Members::new(founders, Default::default())),
            ),
        }
    }

    /// The committed entries, from index 1.
    pub fn committed(&self) -> &[Committed<C>] {
        &self.committed
    }

    /// The highest committed index.
    pub fn commit(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// The leader of each term that has had one.
    pub fn leaders(&self) -> &BTreeMap<Term, NodeId> {
        &self.leaders
    }

    /// The last committed configuration.
    pub fn members(&self) -> &Members {
        &self.members.1
    }

    /// Adds the next committed entry, which was committed in the term `by`.
    pub fn push(&mut self, entry: Entry<C>, by: Term) {
        if let Payload::Members(members) = &entry.payload {
            self.members = (self.commit().next(), members.clone());
        }
        self.committed.push(Committed { entry, by });
    }

    /// Whether `raft` has something that the history has not recorded yet: a newly committed entry, or its leadership
    /// of the current term.
    pub fn lacks<S: StateMachine<Command = C>>(&self, raft: &Raft<S>) -> bool {
        raft.commit() > self.commit()
            || raft.is_leader() && !self.leaders.contains_key(&raft.term())
    }

    /// Updates the history with the state of the node `id`: its leadership, if it is a leader, and its newly committed
    /// entries. Adds no entries if the node's snapshot has replaced the first entry that the history lacks.
    pub fn record<S: StateMachine<Command = C>>(&mut self, id: NodeId, raft: &Raft<S>) {
        if raft.is_leader() {
            self.leaders.entry(raft.term()).or_insert(id);
        }
        while self.commit() < raft.commit()
            && let Some(entry) = raft.log().get(self.commit().next())
        {
            self.push(entry.clone(), raft.term());
        }
    }

    /// Checks election safety and state-machine safety against the whole history.
    ///
    /// # Errors
    ///
    /// Fails if this node is a leader in a term that had another leader, or if another node has committed a different
    /// entry at the same index.
    pub fn check<S: StateMachine<Command = C>>(
        &self,
        id: NodeId,
        raft: &Raft<S>,
        after: Index,
    ) -> Result<(), Contradiction> {
        if raft.is_leader()
            && let Some(first) = self.leaders.get(&raft.term())
            && *first != id
        {
            return Err(Contradiction {
                property: "election safety: two leaders in one term",
                detail: format!("{first} and {id} in {}", raft.term()),
            });
        }
        let after = after.max(raft.log().base().index);
        let known = self
            .after(after)
            .take_while(|(at, _)| at.index <= raft.commit());
        match known
            .zip(raft.log().after(after))
            .find(|((_, first), entry)| first.entry != **entry)
        {
            Some(((at, first), entry)) => Err(Contradiction {
                property: "state-machine safety: a committed entry changed",
                detail: format!(
                    "at {} {id} commits {entry:?}, where {:?} was",
                    at.index, first.entry
                ),
            }),
            None => Ok(()),
        }
    }

    /// Checks leader completeness.
    ///
    /// # Errors
    ///
    /// Fails if this node is a leader and lacks an entry that was committed in an earlier term.
    pub fn check_leader<S: StateMachine<Command = C>>(
        &self,
        id: NodeId,
        raft: &Raft<S>,
        after: Index,
    ) -> Result<(), Contradiction> {
        let mut entries = self.after(after).take_while(|_| raft.is_leader());
        match entries
            .find(|(at, first)| first.by < raft.term() && !leader_completeness(raft, &[*at]))
        {
            Some((at, first)) => Err(Contradiction {
                property: "leader completeness",
                detail: format!(
                    "{id} leads {} without {at:?}, which was committed in {}",
                    raft.term(),
                    first.by
                ),
            }),
            None => Ok(()),
        }
    }

    /// Checks the property "committed is durable".
    ///
    /// # Errors
    ///
    /// Fails if a committed entry is not on the disks of a majority of the members.
    pub fn check_disks<'a>(
        &self,
        disk: impl Fn(NodeId) -> Option<&'a Log<C>>,
        after: Index,
    ) -> Result<(), Contradiction>
    where
        C: 'a,
    {
        let (since, members) = &self.members;
        match self
            .after(after)
            .find(|(at, _)| !committed_is_durable_among(&[*at], *since, members, &disk))
        {
            Some((at, _)) => Err(Contradiction {
                property: "committed is durable",
                detail: format!(
                    "{at:?} is committed, but not on the disks of a majority of {members:?}"
                ),
            }),
            None => Ok(()),
        }
    }

    fn after(&self, after: Index) -> impl Iterator<Item = (Position, &Committed<C>)> {
        let later = self.committed.get(after.0 as usize..).unwrap_or_default();
        later.iter().zip(after.0 + 1..).map(|(first, index)| {
            let (term, index) = (first.entry.term, Index(index));
            (Position { term, index }, first)
        })
    }
}
