//! Detection of a disk that has lost acknowledged entries.
//!
//! Raft assumes that a disk never loses acknowledged entries. That assumption fails when an operator replaces a disk
//! with an older copy. The member cannot notice the loss itself, because the older copy looks like the result of a
//! crash. Other members can sometimes prove the loss:
//!
//! - The leader remembers what each follower has [acknowledged](Acknowledged). `Raft::disputed` and `Raft::has_lost`
//!   detect a follower that has lost some of those entries. If undetected, that follower would reject every
//!   AppendEntries request until the term ends.
//! - Each member remembers what is [committed](Committed). `Raft::contradiction` detects a leader whose log contradicts
//!   a committed entry. That leader was elected with the vote of a member that had lost entries. If undetected, it
//!   could overwrite the last copy of those entries.
//!
//! The functions in this module do not change the machine. The application calls them before it passes a message to the
//! machine, and stops the node if they prove a loss.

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
    /// Creates the statement that a follower has acknowledged `entry` to the leader of `term`.
    pub fn new(term: Term, entry: Position) -> Self {
        Acknowledged { term, entry }
    }
}

/// An entry that is known to be committed. A node forgets its commitIndex at a restart, so the application must store
/// this value and pass it to `Raft::contradiction`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// A term in which the entry was known to be committed. The leaders of this term and of all later terms have the
    /// entry.
    pub term: Term,
    /// The term and index of the committed entry.
    pub entry: Position,
}

impl Committed {
    /// Describes a committed `entry` that the leaders of `term` and of all later terms have.
    pub fn new(term: Term, entry: Position) -> Self {
        Committed { term, entry }
    }
}

impl<S: StateMachine> Raft<S> {
    /// Checks whether `message` is a rejection of AppendEntries which suggests that the follower `from` has lost
    /// entries. If so, returns the last entry that the follower has acknowledged to this leader.
    ///
    /// The result is only a suspicion, because the rejection may have been sent before the acknowledgement and then
    /// delayed. The follower can confirm the loss with [`Raft::has_lost`].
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

    /// Whether this node has lost the entry in `acknowledged`, which it had acknowledged to a leader. Returns false if
    /// the node is not in that leader's term, because a later leader may have replaced the entry.
    pub fn has_lost(&self, acknowledged: Acknowledged) -> bool {
        self.term == acknowledged.term && !self.log.contains(acknowledged.entry)
    }

    /// The last entry that this node knows to be committed.
    pub fn committed(&self) -> Committed {
        Committed::new(self.term, self.log.position(self.commit))
    }

    /// Returns the first position in a leader's `message` that contradicts the committed part of this node's log.
    /// `earlier` is the result of [`Raft::committed`] from before the last restart.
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
        // `earlier` names an entry that was committed before the restart. Ignore it if this log lacks that entry, which
        // can happen without a disk fault. A leader can commit an entry before its own disk has it, and then crash.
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
