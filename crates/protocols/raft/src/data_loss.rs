//! Evidence that a disk has lost acknowledged entries.
//!
//! Raft assumes that this never happens. It does happen when a copy of a running member's disk is put back, and that
//! member cannot tell the copy from a crash. Other members sometimes can:
//!
//! - A leader remembers what each follower has [acknowledged](Acknowledged). A follower that lacks some of it would
//!   refuse every append until the term ends.
//! - A member remembers what is [committed](Committed). A leader whose log differs there was elected with the vote of a
//!   member that had lost entries, and would overwrite the last copy of them.
//!
//! The functions here only read the machine. The application calls them before a message is stepped, and stops the node.

use crate::{Message, Position, Raft, Role, StateMachine, Term};
use quorate_machine::NodeId;

/// A leader's statement that a follower has acknowledged its log up to `entry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Acknowledged {
    /// The leader's term.
    pub term: Term,
    /// The last acknowledged entry.
    pub entry: Position,
}

impl Acknowledged {
    /// The statement of the leader of `term`.
    pub fn new(term: Term, entry: Position) -> Self {
        Acknowledged { term, entry }
    }
}

/// An entry that is known to be committed. The machine forgets its commit index at a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The leaders of this term and of all later ones have the entry.
    pub term: Term,
    /// The entry.
    pub entry: Position,
}

impl Committed {
    /// An entry that was known to be committed in `term`.
    pub fn new(term: Term, entry: Position) -> Self {
        Committed { term, entry }
    }
}

impl<S: StateMachine> Raft<S> {
    /// What `from` has acknowledged to this leader, if `message` says that its log ends before that.
    ///
    /// A delayed message can say so too, so only the follower can decide: see [`Raft::has_lost`].
    pub fn disputed(&self, from: NodeId, message: &Message<S::Command>) -> Option<Acknowledged> {
        let (Role::Leader(leader), Message::Conflicted { term, hint, .. }) = (&self.role, message)
        else {
            return None;
        };
        let matched = leader.of(from)?.matched;
        let entry = Position {
            term: self.log.term_at(matched)?,
            index: matched,
        };
        (*term == self.term && hint.index < matched).then_some(Acknowledged::new(*term, entry))
    }

    /// Whether this node lacks an entry that it has acknowledged to its current leader. Only a later leader may replace
    /// such an entry.
    pub fn has_lost(&self, acknowledged: Acknowledged) -> bool {
        self.term == acknowledged.term && !self.log.contains(acknowledged.entry)
    }

    /// The last entry that this node knows to be committed.
    pub fn committed(&self) -> Committed {
        Committed::new(self.term, self.log.position(self.commit))
    }

    /// The first position in a leader's `message` that contradicts the committed part of this node's log. `earlier` is
    /// what was [committed](Raft::committed) before the last restart.
    pub fn contradiction(
        &self,
        earlier: Committed,
        message: &Message<S::Command>,
    ) -> Option<Position> {
        let (term, first, entries) = match message {
            Message::Append {
                term,
                prev,
                entries,
                ..
            } => (*term, *prev, entries.as_slice()),
            Message::Install { term, part } => (*term, part.at, &[][..]),
            _ => return None,
        };
        // A leader can commit an entry before its own disk has it, so the log need not contain `earlier`.
        let is_usable = earlier.entry.index > self.commit && self.log.contains(earlier.entry);
        let known = if is_usable { earlier } else { self.committed() };
        if term < self.term.max(known.term) {
            return None;
        }
        let positions = entries.iter().enumerate().map(|(offset, entry)| Position {
            term: entry.term,
            index: first.index.plus(offset + 1),
        });
        std::iter::once(first).chain(positions).find(|theirs| {
            if theirs.index <= known.entry.index {
                !self.log.contains(*theirs)
            } else {
                theirs.term < known.entry.term
            }
        })
    }
}
