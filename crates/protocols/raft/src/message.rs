//! The machine's messages, records and timers.

use crate::{Entry, Index, Log, Part, Position, Saved, Term};
use quorate_machine::NodeId;
use std::fmt;

/// A message between peers.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<C> {
    /// Asks whether the receiver would vote for the sender in `term` (pre-vote). The request itself changes no term.
    RequestPreVote {
        /// The sender's current term plus one.
        term: Term,
        /// The term and index of the sender's last log entry.
        last: Position,
    },
    /// The reply to [`Message::RequestPreVote`].
    PreVoted {
        /// The requested term if the pre-vote is granted, and otherwise the sender's current term.
        term: Term,
        /// Whether the sender would vote for the requesting node.
        granted: bool,
    },
    /// The paper's RequestVote request: a candidate asks for the receiver's vote.
    RequestVote {
        /// The sender's term.
        term: Term,
        /// The term and index of the candidate's last log entry (lastLogTerm and lastLogIndex).
        last: Position,
    },
    /// The reply to [`Message::RequestVote`].
    Voted {
        /// The sender's term.
        term: Term,
        /// Whether the vote is granted.
        granted: bool,
    },
    /// The paper's AppendEntries request. A request without entries is a heartbeat.
    Append {
        /// The leader's term.
        term: Term,
        /// The term and index of the entry before `entries` in the leader's log (prevLogTerm and prevLogIndex).
        prev: Position,
        entries: Vec<Entry<C>>,
        /// The leader's commitIndex (leaderCommit).
        commit: Index,
        /// The number of the leader's latest [read round](crate::Leader::round). The follower copies it into its reply,
        /// so that the leader knows whether the reply is recent enough to confirm a pending read.
        round: u64,
    },
    /// A successful reply to AppendEntries, or to the last part of a snapshot. The sender's log matches the leader's up
    /// to `matched`, and is durable up to there.
    Appended {
        /// The sender's term.
        term: Term,
        /// The index of the last entry that is known to match the leader's log.
        matched: Index,
        /// A copy of `round` from the AppendEntries request that this message answers. It is 0 if the message
        /// acknowledges a snapshot, or the leader's own write.
        round: u64,
    },
    /// A follower's rejection of AppendEntries or InstallSnapshot. Either the follower's log has no matching entry at
    /// the index `refused`, or the follower's term is higher than the leader's.
    Conflicted {
        /// The sender's term.
        term: Term,
        /// The prevLogIndex of the rejected request, or the last index of the rejected snapshot.
        refused: Index,
        /// The last entry of the sender's log that may match the leader's log. The index is 0 if the sender rejected
        /// the request for having an outdated term.
        hint: Position,
        /// The `round` of the rejected AppendEntries request, or 0 if a snapshot was rejected.
        round: u64,
    },
    /// The paper's InstallSnapshot request. It carries one part of the leader's snapshot to a follower that needs
    /// compacted entries.
    Install {
        /// The leader's term.
        term: Term,
        part: Box<Part>,
    },
    /// The reply to InstallSnapshot while the snapshot is incomplete. The follower had the parts before `next` on its
    /// disk when it replied.
    Installing {
        /// The sender's term.
        term: Term,
        /// The term and index of the last entry that the snapshot covers.
        at: Position,
        /// The number of the part that the sender needs next.
        next: u64,
    },
    /// The leader transfers its leadership, and allows its followers to vote for another node.
    HandOver {
        /// The leader's term.
        term: Term,
        /// The successor, which starts an election at once.
        to: NodeId,
    },
    /// A lease request: the leader asks a follower to promise not to vote for another node for a limited time.
    Lease {
        /// The leader's term.
        term: Term,
        /// The sequence number of this lease request within the leader's term.
        number: u64,
    },
    /// The reply to [`Message::Lease`]: the sender promises to vote for no other node for
    /// [`promise_ticks`](crate::Config::promise_ticks).
    Promised {
        /// The leader's term.
        term: Term,
        /// The `number` of the lease request that this message answers.
        number: u64,
    },
}

impl<C> Message<C> {
    /// Whether this message is a reply to a request.
    pub(crate) fn is_reply(&self) -> bool {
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

    /// Whether this message requests a vote or a pre-vote.
    pub(crate) fn is_vote_request(&self) -> bool {
        matches!(
            self,
            Message::RequestPreVote { .. } | Message::RequestVote { .. }
        )
    }

    /// Splits an AppendEntries request into two consecutive ones, each with half of the entries. Returns `None` for
    /// other messages, and for fewer than two entries.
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

/// The format is short, because the model checker prints messages in its counterexamples.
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

/// A change of the durable state, which the driver writes to disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record<C> {
    /// Sets currentTerm and votedFor. The record must be durable before any message reveals the new values.
    Vote {
        term: Term,
        /// The candidate that the node has voted for in `term`, if any.
        vote: Option<NodeId>,
    },
    /// Truncates the log after the index `after`, and appends `entries`.
    Append {
        /// The last index that is kept.
        after: Index,
        /// The new entries.
        entries: Vec<Entry<C>>,
    },
    /// Begins a snapshot. Once the snapshot is complete, all records before this one may be deleted.
    SnapshotBegun {
        /// The term and index of the last entry that the snapshot covers.
        at: Position,
        /// True if this node takes the snapshot of its own state, so its log contains `at`. False if the snapshot comes
        /// from another node. A node that receives a snapshot keeps its old log and state until the snapshot is
        /// complete.
        own: bool,
        /// The node's current term. It is repeated here because the earlier records may be deleted.
        term: Term,
        /// The node's vote in that term.
        vote: Option<NodeId>,
    },
    /// Adds the next part to the snapshot that the last `SnapshotBegun` record began.
    SnapshotPart(Box<Part>),
    /// Completes the snapshot. The log now begins after the snapshot's last entry.
    SnapshotComplete,
}

/// The durable state, which survives a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Durable<C> {
    /// The latest term that the node has seen (currentTerm).
    pub term: Term,
    /// The candidate that the node has voted for in that term (votedFor).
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
    /// The election timeout. If the node knows a leader, it forgets that leader. Otherwise it starts an election.
    Election,
    /// The leader sends heartbeats.
    Heartbeat,
    /// The leader checks that a majority has replied since the last check.
    Quorum,
    /// A timer of zero ticks, which fires at the end of the driver's turn. The leader appends and sends the queued
    /// commands. Any node applies the committed entries that an earlier step had no time for.
    Replicate,
    /// A leadership transfer has timed out, so the leader resumes appending commands.
    HandOver,
    /// A new member has not replied for a long time, so the leader abandons the membership change.
    Learners,
    /// The leader's lease expires.
    Lease,
    /// A follower's lease promise expires, so the follower may vote for other nodes again.
    Promise,
}
