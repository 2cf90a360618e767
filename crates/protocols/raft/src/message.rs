//! The machine's commands, outputs, messages, records and timers.

use crate::{
    Entry, Index, Log, Members, Outcome, Part, Position, Saved, SessionId, StateCopy, StateMachine,
    Term,
};
use bytes::Bytes;
use quorate_machine::NodeId;
use std::fmt;
use std::sync::Arc;

/// A request from a local client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<S: StateMachine> {
    /// Open a session.
    Open {
        /// Chosen by the client to recognise [`Output::Opened`].
        nonce: u64,
    },
    /// Apply a command once.
    Write {
        /// An open session.
        session: SessionId,
        /// Greater than that of the session's earlier commands; the same in a retry.
        sequence: u64,
        /// The application's command.
        command: S::Command,
    },
    /// Answer a query with a state that reflects every write acknowledged before.
    Read {
        /// Chosen by the caller to recognise [`Output::Answered`].
        id: u64,
        /// The application's query.
        query: S::Query,
    },
    /// Begin a snapshot of the node's own state, whatever its role. Ends in [`Output::Copied`], or as refused.
    Snapshot,
    /// Write a part of the state that [`Output::Copied`] had. Ends in [`Output::Saved`], or as refused.
    Save(Box<Part>),
    /// Let another member lead. Ends in [`Output::Became`], or as refused: busy means that nobody could take over.
    HandOver {
        /// The successor; by default the follower that has most of the log.
        to: Option<NodeId>,
    },
    /// Change who the members are. Ends in [`Output::Members`] with these voters, committed, and no change under way, or as
    /// refused: busy means that another change is under way or was made meanwhile, that the leader has just been elected, or
    /// that a new member does not answer. The same command again, to any leader, does no harm.
    ChangeMembers {
        /// The index of the configuration entry on which this change is based, so that two concurrent changes do not
        /// undo each other.
        after: Index,
        /// All voters after the change.
        voters: Vec<NodeId>,
        /// The addresses of new and present members, in the application's own format.
        context: Bytes,
    },
}

impl<S: StateMachine> Command<S> {
    /// The identifier that matches the answer to this command.
    pub fn request(&self) -> Request {
        match *self {
            Command::Open { nonce } => Request::Open { nonce },
            Command::Write {
                session, sequence, ..
            } => Request::Write { session, sequence },
            Command::Read { id, .. } => Request::Read { id },
            Command::Snapshot | Command::Save(_) => Request::Snapshot,
            Command::HandOver { .. } => Request::HandOver,
            Command::ChangeMembers { .. } => Request::ChangeMembers,
        }
    }
}

/// Names a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Request {
    /// [`Command::Open`].
    Open {
        /// The client's nonce.
        nonce: u64,
    },
    /// [`Command::Write`].
    Write {
        /// The client's session.
        session: SessionId,
        /// The sequence number in the session.
        sequence: u64,
    },
    /// [`Command::Read`].
    Read {
        /// The caller's id.
        id: u64,
    },
    /// [`Command::Snapshot`] or [`Command::Save`].
    Snapshot,
    /// [`Command::HandOver`].
    HandOver,
    /// [`Command::ChangeMembers`].
    ChangeMembers,
}

/// Why a request was refused. It had no effect and will have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// This node does not lead; the leader that it knows of, if any.
    NotLeader {
        /// Where to try next.
        leader: Option<NodeId>,
    },
    /// Too many requests are waiting, or the snapshot, hand-over or membership change is not possible now.
    Busy,
}

/// An output to the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<S: StateMachine> {
    /// A session was opened; output by every node that applies the entry.
    Opened {
        /// The client's nonce.
        nonce: u64,
        /// The new session.
        session: SessionId,
    },
    /// A command was committed and applied (or found applied before); output by every node, in the order of the log.
    Applied {
        /// The index in the log.
        index: Index,
        /// The client's session.
        session: SessionId,
        /// The sequence number in the session.
        sequence: u64,
        /// The command itself, for watchers.
        command: S::Command,
        outcome: Outcome<S::Response>,
    },
    /// A linearizable read's answer.
    Answered {
        /// The caller's id.
        id: u64,
        /// The application's answer.
        response: S::Response,
    },
    /// A request was refused.
    Refused { request: Request, refusal: Refusal },
    /// The node's role, term or known leader changed. A node that stops leading says so here: what
    /// was submitted to it and is not answered yet may or may not be applied later.
    Became {
        /// The current term.
        term: Term,
        /// The new role.
        role: RoleName,
        /// The leader of the term, if known.
        leader: Option<NodeId>,
    },
    /// A snapshot has begun. The application turns the state into bytes, on a thread of its own, and returns them with
    /// [`Command::Save`].
    Copied {
        /// The last entry that the state reflects.
        at: Position,
        state: StateCopy<S>,
    },
    /// A part of the node's own snapshot is durable; with the last one the log begins after it.
    Saved {
        /// The snapshot's position.
        at: Position,
        /// The part's number.
        number: u64,
    },
    /// A snapshot has replaced this node's state: the leader's, or the stored one at a start. The changes up to it are
    /// not reported one by one.
    Installed {
        /// The snapshot's position.
        at: Position,
        /// The last command, or opening of a session, that the state has.
        applied: Index,
    },
    /// The members have changed, or their configuration is committed now. Also output at a start, if they are no longer
    /// the initial ones.
    Members {
        /// The index of the configuration's entry.
        index: Index,
        members: Arc<Members>,
        /// Whether the entry is known to be committed. If not, another leader may still take it back.
        is_committed: bool,
    },
    /// A snapshot cannot be read: another version has written it. The node cannot take part.
    Unreadable {
        /// The snapshot's position.
        at: Position,
    },
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether an election could be won, without disturbing anybody (dissertation, 9.6).
    PreCandidate,
    /// Stands for election.
    Candidate,
    Leader,
}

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
    /// A leader appends and sends the queued commands; a timer of zero ticks.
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
