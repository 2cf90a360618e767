//! The commands and outputs that all consensus protocols share.

use crate::{
    Config, Index, Members, Outcome, Part, Payload, Position, SessionId, StateCopy, StateMachine,
    Term,
};
use bytes::Bytes;
use quorate_machine::NodeId;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A request from a local client.
///
/// Properties: *an answer belongs to a request*; *without faults, every request is answered without a retry*.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<S: StateMachine> {
    /// Open a session.
    Open {
        /// Chosen by the client to recognise [`Output::Opened`]. A few are [reserved](crate::versions::nonce).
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
    /// A read without a query, which ends in [`Output::Confirmed`]. Only for protocols that
    /// [support it](crate::Consensus::HAS_READ_INDEX).
    ReadIndex {
        /// Chosen by the caller to recognise the answer.
        id: u64,
    },
    /// Begin a snapshot of the node's own state, whatever its role. Ends in [`Output::Copied`], or as refused.
    ///
    /// Property: *outputs describe their snapshot*.
    Snapshot,
    /// Write a part of the state that [`Output::Copied`] had. Ends in [`Output::Saved`], or as refused.
    ///
    /// Property: *outputs describe their snapshot*.
    Save(Box<Part>),
    /// Transfer leadership to another member. Ends in [`Output::Became`] or a refusal; busy means that no member could
    /// take over in time. A successor that was slow may still be elected after the refusal.
    HandOver {
        /// The successor; by default the follower with the most up-to-date log.
        to: Option<NodeId>,
    },
    /// Change the membership. On success, [`Output::Members`] reports a committed, settled configuration with these
    /// voters. The command can safely be retried with any leader.
    ///
    /// A leader refuses it at once as busy if `voters` is empty, another change is in progress or was made in the meantime,
    /// a leadership transfer is in progress, or the leader has just been elected. If a new member does not answer, the leader
    /// abandons the change, and refuses it once that decision is committed. That refusal also answers the retries that
    /// this leader has received meanwhile, and none of these submissions takes effect.
    ///
    /// An immediate refusal applies only to its own submission. If the same change was submitted before and has had no
    /// answer, for example at a former leader, it may still take effect.
    ///
    /// Properties: *a refused change does not take effect*; *an abandoned change is refused when that decision is committed*.
    ///
    /// A change has no answer if its leader steps down, because the next leader may complete it. It has none either if
    /// another command takes it back: [`Output::Members`] then reports the former voters.
    ChangeMembers {
        /// The index of the configuration entry on which this change is based, so that two concurrent changes do not
        /// undo each other. It is ignored if the group has the requested members already, or is changing to them.
        after: Index,
        /// All voters after the change.
        voters: Vec<NodeId>,
        /// The addresses of new and present members, in the application's own format.
        context: Bytes,
    },
}

impl<S: StateMachine> Command<S> {
    /// The query of a read; `None` for [`Command::ReadIndex`] and all other commands.
    #[doc(hidden)]
    pub fn into_query(self) -> Option<S::Query> {
        match self {
            Command::Read { query, .. } => Some(query),
            _ => None,
        }
    }

    /// The identifier that matches the answer to this command.
    pub fn request(&self) -> Request {
        match *self {
            Command::Open { nonce } => Request::Open { nonce },
            Command::Write {
                session, sequence, ..
            } => Request::Write { session, sequence },
            Command::Read { id, .. } | Command::ReadIndex { id } => Request::Read { id },
            Command::Snapshot | Command::Save(_) => Request::Snapshot,
            Command::HandOver { .. } => Request::HandOver,
            Command::ChangeMembers { .. } => Request::ChangeMembers,
        }
    }

    /// The log entry that this command proposes; `None` for commands that do not go through the log.
    pub fn into_payload(self, config: &Config<S>) -> Option<Payload<S::Command>> {
        match self {
            Command::Open { nonce } => Some(Payload::Open {
                nonce,
                limit: config.max_sessions,
            }),
            Command::Write {
                session,
                sequence,
                command,
            } => Some(Payload::Write {
                session,
                sequence,
                command,
            }),
            _ => None,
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
    /// [`Command::Read`] or [`Command::ReadIndex`].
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

/// Why a request was refused. This submission had no effect and will have none, but an earlier one of the same request may.
///
/// The only exception is a [`Command::HandOver`] that has timed out: its successor may still be elected.
///
/// Properties: *a refused request has no effect*; *a refusal has its documented reason*.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// This node does not lead; the leader that it knows of, if any.
    NotLeader {
        /// Where to try next. Property: *a refusal names the known leader*.
        leader: Option<NodeId>,
    },
    /// Too many requests are waiting, or the snapshot, hand-over or membership change is not possible now.
    Busy,
    /// The read was confirmed, but its query has panicked.
    QueryPanicked,
}

/// An output to the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<S: StateMachine> {
    /// A session was opened; output by every node that applies the entry.
    ///
    /// Property: *applied entries are reported once, in order*.
    Opened {
        /// The client's nonce.
        nonce: u64,
        /// The new session.
        session: SessionId,
    },
    /// A command was committed and applied (or found applied before); output by every node, in the order of the log.
    ///
    /// Properties: *applied entries are reported once, in order*; *clients see a linearizable history*.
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
    ///
    /// Properties: *clients see a linearizable history*; *a read follows the outputs that it reflects*.
    Answered {
        /// The caller's id.
        id: u64,
        /// The application's answer.
        response: S::Response,
    },
    /// A request was refused.
    Refused { request: Request, refusal: Refusal },
    /// The node's role, term or known leader changed. If the node has stopped leading, the outcome of its unanswered
    /// requests is unknown: they may or may not be applied later.
    ///
    /// Properties: *outputs report every change of term, role and leader*; *a known leader has led the term*.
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
    ///
    /// Property: *outputs describe their snapshot*.
    Copied {
        /// The last entry that the state reflects.
        at: Position,
        state: StateCopy<S>,
    },
    /// A part of the node's own snapshot is durable. After the last part, the snapshot replaces the entries that it
    /// covers.
    ///
    /// Property: *outputs describe their snapshot*.
    Saved {
        /// The snapshot's position.
        at: Position,
        /// The part's number.
        number: u64,
    },
    /// A snapshot has replaced this node's state: the leader's, or the stored one at a start. The changes up to it are
    /// not reported one by one.
    ///
    /// Property: *outputs describe their snapshot*.
    Installed {
        /// The snapshot's position.
        at: Position,
        /// The index of the last entry in the snapshot that opened a session, or was a write of an open session. A retry
        /// counts too, but a write whose outcome is [`Outcome::Expired`] does not.
        applied: Index,
    },
    /// The members have changed, or their configuration is committed now. Also output at a start, if they are no longer
    /// the initial ones. A configuration that replaces an uncommitted one may have the same index, or a lower one.
    Members {
        /// The index of the configuration's entry.
        index: Index,
        members: Arc<Members>,
        /// Whether the entry is known to be committed. If not, a later leader may still overwrite it.
        is_committed: bool,
    },
    /// A snapshot cannot be read, or the log has changed to a later [version](crate::versions) than this program has. The
    /// node cannot take part.
    Unreadable {
        /// The snapshot's position, or the index of the entry with term 0.
        at: Position,
    },
    /// The answer to [`Command::ReadIndex`]: the outputs before it include every write that was answered before the
    /// read arrived.
    ///
    /// Property: *a read follows the outputs that it reflects*.
    Confirmed {
        /// The caller's id.
        id: u64,
    },
}

/// Event logs store this hash, which includes the position of the variant. Their form of a confirmation is the opening of
/// session 0, and that of a panic is [`Refusal::Busy`].
impl<S: StateMachine> Hash for Output<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let kind = std::mem::discriminant(self);
        match self {
            Output::Confirmed { id } => {
                let (nonce, session) = (*id, SessionId(0));
                Self::Opened { nonce, session }.hash(hasher);
            }
            Output::Refused { request, refusal } => match refusal {
                Refusal::QueryPanicked => Self::busy(*request).hash(hasher),
                _ => (kind, request, refusal).hash(hasher),
            },
            Output::Opened { nonce, session } => (kind, nonce, session).hash(hasher),
            Output::Applied {
                index,
                session,
                sequence,
                command,
                outcome,
            } => (kind, index, session, sequence, command, outcome).hash(hasher),
            Output::Answered { id, response } => (kind, id, response).hash(hasher),
            Output::Became { term, role, leader } => (kind, term, role, leader).hash(hasher),
            Output::Copied { at, .. } | Output::Unreadable { at } => (kind, at).hash(hasher),
            Output::Saved { at, number } => (kind, at, number).hash(hasher),
            Output::Installed { at, applied } => (kind, at, applied).hash(hasher),
            Output::Members {
                index,
                members,
                is_committed,
            } => (kind, index, members, is_committed).hash(hasher),
        }
    }
}

impl<S: StateMachine> Output<S> {
    /// Refuses `request` with [`Refusal::Busy`].
    pub fn busy(request: Request) -> Self {
        let refusal = Refusal::Busy;
        Output::Refused { request, refusal }
    }

    /// Refuses `request` with [`Refusal::NotLeader`].
    pub fn not_leader(request: Request, leader: Option<NodeId>) -> Self {
        let refusal = Refusal::NotLeader { leader };
        Output::Refused { request, refusal }
    }
}

/// The roles of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Runs a pre-vote: checks whether it could win an election, without raising any term (dissertation, 9.6).
    PreCandidate,
    /// Requests votes to become the leader.
    Candidate,
    Leader,
}
