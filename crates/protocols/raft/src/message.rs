//! The machine's messages, records and timers.

use crate::{Entry, Index, Log, Part, Position, Saved, Term};
use quorate_machine::NodeId;
use std::fmt;

/// A message between peers.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<C> {
    /// Would you vote for me in `term`, which I have not entered yet?
    RequestPreVote {
        /// The term after the sender's own.
        term: Term,
        /// The end of the sender's log.
        last: Position,
    },
    /// Answer to [`Message::RequestPreVote`].
    PreVoted {
        /// If granted the term that was asked for, else the sender's own.
        term: Term,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Vote for me.
    RequestVote {
        /// The sender's term.
        term: Term,
        /// The end of the sender's log.
        last: Position,
    },
    /// Answer to [`Message::RequestVote`].
    Voted {
        /// The sender's term.
        term: Term,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// Replicates entries; without any, a heartbeat.
    Append {
        /// The leader's term.
        term: Term,
        /// The position that precedes the entries in the leader's log.
        prev: Position,
        entries: Vec<Entry<C>>,
        /// The leader's commit index.
        commit: Index,
        /// The leader's latest read round; echoed.
        round: u64,
    },
    /// The sender's log equals the leader's up to `matched`, durably.
    Appended {
        /// The sender's term.
        term: Term,
        /// The last matching index.
        matched: Index,
        /// The round of the append.
        round: u64,
    },
    /// The sender's log has no entry `refused`; or the leader's term is over, and `term` says so.
    Conflicted {
        /// The sender's term.
        term: Term,
        /// The `prev` index of the append.
        refused: Index,
        /// Where the logs may agree, at the latest.
        hint: Position,
        /// The round of the append.
        round: u64,
    },
    /// A part of the leader's snapshot, for a follower that needs entries from before it.
    Install {
        /// The leader's term.
        term: Term,
        part: Box<Part>,
    },
    /// The sender needs the part `next` of a snapshot. Those before it were on its disk when it said so.
    Installing {
        /// The sender's term.
        term: Term,
        /// The snapshot's position.
        at: Position,
        /// The part that it needs next.
        next: u64,
    },
    /// The leader transfers its leadership: its followers may vote for another node.
    HandOver {
        /// The leader's term.
        term: Term,
        /// The successor, which stands for election at once.
        to: NodeId,
    },
    /// The leader asks its followers to vote for nobody else for a while.
    Lease {
        /// The leader's term.
        term: Term,
        /// The number of the lease request in this term.
        number: u64,
    },
    /// The sender votes for nobody else for a while.
    Promised {
        /// The leader's term.
        term: Term,
        /// The number of the lease request.
        number: u64,
    },
}

impl<C> Message<C> {
    /// Whether it answers another message.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Message::PreVoted { .. }
            | Message::Voted { .. }
            | Message::Appended { .. }
            | Message::Conflicted { .. }
            | Message::Installing { .. }
            | Message::Promised { .. } => true,
            Message::RequestPreVote { .. }
            | Message::RequestVote { .. }
            | Message::Append { .. }
            | Message::Install { .. }
            | Message::HandOver { .. }
            | Message::Lease { .. } => false,
        }
    }

    /// Whether it asks for a vote.
    pub(crate) fn is_candidates(&self) -> bool {
        matches!(
            self,
            Message::RequestPreVote { .. } | Message::RequestVote { .. }
        )
    }

    /// An append with half of the entries, and one with the others after it.
    pub(crate) fn split(&self) -> Option<[Self; 2]>
    where
        C: Clone,
    {
        let Message::Append {
            term,
            prev,
            entries,
            commit,
            round,
        } = self
        else {
            return None;
        };
        let (first, second) = entries.split_at(entries.len() / 2);
        let between = Position {
            term: first.last()?.term,
            index: prev.index.plus(first.len()),
        };
        let append = |prev, entries: &[Entry<C>]| Message::Append {
            term: *term,
            prev,
            entries: entries.to_vec(),
            commit: *commit,
            round: *round,
        };
        Some([append(*prev, first), append(between, second)])
    }

    /// The term that the message carries.
    pub fn term(&self) -> Term {
        match *self {
            Message::RequestPreVote { term, .. }
            | Message::PreVoted { term, .. }
            | Message::RequestVote { term, .. }
            | Message::Voted { term, .. }
            | Message::Append { term, .. }
            | Message::Appended { term, .. }
            | Message::Conflicted { term, .. }
            | Message::Install { term, .. }
            | Message::Installing { term, .. }
            | Message::HandOver { term, .. }
            | Message::Lease { term, .. }
            | Message::Promised { term, .. } => term,
        }
    }
}

/// Short, because counterexamples are read by people.
impl<C: fmt::Debug> fmt::Debug for Message<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = |granted: &bool| if *granted { "yes" } else { "no" };
        match self {
            Message::RequestPreVote { term, last } => {
                write!(f, "RequestPreVote({term}, last {last:?})")
            }
            Message::PreVoted { term, granted } => {
                write!(f, "PreVoted({term}, {})", verdict(granted))
            }
            Message::RequestVote { term, last } => write!(f, "RequestVote({term}, last {last:?})"),
            Message::Voted { term, granted } => write!(f, "Voted({term}, {})", verdict(granted)),
            Message::Append {
                term,
                prev,
                entries,
                commit,
                round,
            } => write!(
                f,
                "Append({term}, after {prev:?}, {entries:?}, commit {commit}, round {round})"
            ),
            Message::Appended {
                term,
                matched,
                round,
            } => write!(f, "Appended({term}, matched {matched}, round {round})"),
            Message::Conflicted {
                term,
                refused,
                hint,
                round,
            } => write!(
                f,
                "Conflicted({term}, refused {refused}, hint {hint:?}, round {round})"
            ),
            Message::Install { term, part } => write!(f, "Install({term}, {part:?})"),
            Message::Installing { term, at, next } => {
                write!(f, "Installing({term}, {at:?}, next part {next})")
            }
            Message::HandOver { term, to } => write!(f, "HandOver({term}, to {to})"),
            Message::Lease { term, number } => write!(f, "Lease({term}, question {number})"),
            Message::Promised { term, number } => write!(f, "Promised({term}, question {number})"),
        }
    }
}

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record<C> {
    /// The node entered `term`, and voted or not. Must be durable before anybody hears of either.
    Vote {
        term: Term,
        /// The node that it voted for, if any.
        vote: Option<NodeId>,
    },
    /// The log after `after` is replaced by `entries`.
    Append {
        /// The last index that is kept.
        after: Index,
        /// The new entries.
        entries: Vec<Entry<C>>,
    },
    /// A snapshot begins. Once it is complete, the records before this one are not needed.
    SnapshotBegun {
        /// The last entry that it covers.
        at: Position,
        /// Whether it is of the node's own state, whose log has that entry. If not, log and state count until the snapshot
        /// is complete.
        own: bool,
        /// The term that the node is in.
        term: Term,
        /// The node's vote in that term.
        vote: Option<NodeId>,
    },
    /// The next part of the snapshot that has begun.
    SnapshotPart(Box<Part>),
    /// All parts are there: the log begins after the snapshot.
    SnapshotComplete,
}

/// The durable state, which survives a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable<C> {
    /// The latest term that the node has entered.
    pub term: Term,
    /// The node's vote in that term.
    pub vote: Option<NodeId>,
    pub log: Log<C>,
    /// The snapshot that precedes the log, if the log is compacted.
    pub saved: Saved,
}

impl<C> Default for Durable<C> {
    fn default() -> Self {
        Durable {
            term: Term(0),
            vote: None,
            log: Log::default(),
            saved: Saved::default(),
        }
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Timer {
    /// The election timeout: the node first forgets its leader, and stands for election at the next timeout.
    Election,
    /// A leader sends heartbeats.
    Heartbeat,
    /// A leader checks that a quorum still hears it.
    Quorum,
    /// A leader appends and sends the queued commands, and any node resumes postponed work; a timer of zero ticks.
    Replicate,
    /// A leader that hands over has waited long enough for its successor, and goes on.
    HandOver,
    /// A new member has not answered for long: the change is given up.
    Learners,
    /// A leader's lease expires.
    Lease,
    /// A follower is free to vote for others again.
    Promise,
}
