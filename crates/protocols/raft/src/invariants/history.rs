//! The properties that need a group's past: the model, the simulator, tests and the check of event logs all use this one.

use super::{committed_is_durable_among, leader_completeness};
use crate::{Entry, Index, Log, Members, Payload, Position, Raft, StateMachine, Term};
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An entry that some node has committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Committed<C> {
    /// The entry, which may be of an earlier term than `by`.
    pub entry: Entry<C>,
    /// The term of the first node that committed it.
    pub by: Term,
}

/// A node's state that contradicts the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    /// The violated property.
    pub property: &'static str,
    /// The nodes and entries.
    pub detail: String,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.detail)
    }
}

/// All leaders and committed entries of a group so far, whatever has crashed since.
///
/// Methods with a parameter `after` look only at entries after that index, so that a long log can be followed step by step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History<C> {
    committed: Vec<Committed<C>>,
    leaders: BTreeMap<Term, NodeId>,
    members: (Index, Arc<Members>),
}

impl<C: Clone + Eq + fmt::Debug> History<C> {
    /// The history of a new group.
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

    /// Adds the next committed entry.
    pub fn push(&mut self, entry: Entry<C>, by: Term) {
        if let Payload::Members(members) = &entry.payload {
            self.members = (self.commit().next(), members.clone());
        }
        self.committed.push(Committed { entry, by });
    }

    /// Whether [`History::record`] has something to add.
    pub fn lacks<S: StateMachine<Command = C>>(&self, raft: &Raft<S>) -> bool {
        raft.commit() > self.commit()
            || raft.is_leader() && !self.leaders.contains_key(&raft.term())
    }

    /// Adds a node's leadership and its committed entries. Entries after a gap are left out.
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

    /// Election safety and state-machine safety, over all time.
    ///
    /// # Errors
    ///
    /// If another node has led this node's term, or has committed another entry.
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

    /// Leader completeness.
    ///
    /// # Errors
    ///
    /// If this node leads without an entry that was committed in an earlier term.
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

    /// Committed is durable.
    ///
    /// # Errors
    ///
    /// If a committed entry is not on the disks of a majority of the members.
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
