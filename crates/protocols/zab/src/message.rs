//! The messages and timers of ZAB. The names are those of ZooKeeper's packets.

use crate::notation::{self, transactions, zxid};
use crate::{Credentials, Epoch, Zxid};
use quorate_replicated::{Entry, Index, Part};
use std::fmt;

/// A follower's description of its durable history, from which the leader derives the next step of synchronization.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Report {
    /// The follower's current epoch and last zxid.
    pub credentials: Credentials,
    /// The snapshot that the follower is receiving from this leader, and the number of parts that it has.
    pub receiving: Option<(Zxid, u64)>,
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.credentials.fmt(f)?;
        match self.receiving {
            Some((at, parts)) => write!(f, ", {parts} parts of {}", zxid(at)),
            None => Ok(()),
        }
    }
}

/// A message between members.
#[derive(Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Message<C> {
    /// The sender has no leader, and asks for support.
    Notification {
        /// The sender's accepted epoch.
        accepted: Epoch,
        /// The sender's current epoch and last zxid.
        credentials: Credentials,
    },
    /// The sender supports the receiver as the next leader (the paper's CEPOCH).
    FollowerInfo {
        /// The sender's accepted epoch, which the new one must exceed.
        accepted: Epoch,
        /// The accepted epoch in the notification that this message answers. The support is valid only in that epoch.
        reply_to: Epoch,
    },
    /// The sender leads `epoch`, or tries to, and asks for a [`Report`]. It is also the heartbeat to a member
    /// that is not synchronized yet.
    NewEpoch {
        /// The leader's epoch.
        epoch: Epoch,
        /// Whether discovery is complete, so that no other member can lead the epoch.
        is_discovered: bool,
    },
    /// The sender has accepted `epoch`. It also answers each synchronization step, and a gap in the proposals, with this.
    AckEpoch {
        /// The leader's epoch.
        epoch: Epoch,
        /// The sender's history.
        report: Report,
    },
    /// The sender has accepted a later epoch than that of the receiver.
    Rejected {
        /// The later epoch.
        accepted: Epoch,
    },
    /// Removes transactions that the leader does not have.
    Trunc {
        /// The leader's epoch.
        epoch: Epoch,
        /// The end of the history that this message applies to.
        last: Zxid,
        /// The last transaction that is kept.
        to: Zxid,
    },
    /// A piece of the leader's initial history.
    Diff {
        /// The leader's epoch.
        epoch: Epoch,
        /// The end of the history that this message applies to.
        prev: Zxid,
        /// The transactions after `prev`.
        entries: Vec<Entry<C>>,
    },
    /// A part of the leader's snapshot, for a follower that needs transactions from before it.
    Snap {
        /// The leader's epoch.
        epoch: Epoch,
        /// The part.
        part: Box<Part>,
    },
    /// A follower whose history ends at `last` is synchronized, and makes `epoch` its current epoch.
    NewLeader {
        /// The leader's epoch.
        epoch: Epoch,
        /// The end of the history that this message applies to.
        last: Zxid,
    },
    /// New transactions of an established leader. Without transactions, it serves as ZooKeeper's UPTODATE, COMMIT and PING.
    Propose {
        /// The leader's epoch.
        epoch: Epoch,
        /// The transaction before the first one of this message.
        prev: Zxid,
        /// The transactions.
        entries: Vec<Entry<C>>,
        /// The last committed transaction.
        commit: Index,
        /// The leader's latest read round.
        round: u64,
    },
    /// The sender's disk has `epoch` as its current epoch, and the leader's history up to `matched`.
    Ack {
        /// The leader's epoch.
        epoch: Epoch,
        /// The end of the sender's history.
        matched: Index,
        /// The round of the proposal; 0 in the answer to [`Message::NewLeader`].
        round: u64,
    },
}

impl<C> Message<C> {
    /// The epoch that the sender had accepted when it sent the message.
    pub fn epoch(&self) -> Epoch {
        match *self {
            Message::Notification { accepted, .. }
            | Message::FollowerInfo { accepted, .. }
            | Message::Rejected { accepted } => accepted,
            Message::NewEpoch { epoch, .. }
            | Message::AckEpoch { epoch, .. }
            | Message::Trunc { epoch, .. }
            | Message::Diff { epoch, .. }
            | Message::Snap { epoch, .. }
            | Message::NewLeader { epoch, .. }
            | Message::Propose { epoch, .. }
            | Message::Ack { epoch, .. } => epoch,
        }
    }

    /// Returns the epoch and whether discovery is complete if a leader sent this message, and `None` otherwise.
    pub(crate) fn leadership(&self) -> Option<(Epoch, bool)> {
        match *self {
            Message::NewEpoch {
                epoch,
                is_discovered,
            } => Some((epoch, is_discovered)),
            Message::Trunc { epoch, .. }
            | Message::Diff { epoch, .. }
            | Message::Snap { epoch, .. }
            | Message::NewLeader { epoch, .. }
            | Message::Propose { epoch, .. } => Some((epoch, true)),
            Message::Notification { .. }
            | Message::FollowerInfo { .. }
            | Message::AckEpoch { .. }
            | Message::Rejected { .. }
            | Message::Ack { .. } => None,
        }
    }

    /// Splits a DIFF or a proposal into two messages with half of the transactions each.
    pub(crate) fn split(&self) -> Option<[Self; 2]>
    where
        C: Clone,
    {
        let mut halves = [self.clone(), self.clone()];
        let [
            Message::Diff { entries: first, .. } | Message::Propose { entries: first, .. },
            Message::Diff { prev, entries, .. } | Message::Propose { prev, entries, .. },
        ] = &mut halves
        else {
            return None;
        };
        *entries = first.split_off(first.len() / 2);
        *prev = Zxid {
            term: first.last()?.term,
            index: prev.index.plus(first.len()),
        };
        Some(halves)
    }
}

/// A short form, for counterexamples and scripts.
impl<C: fmt::Debug> fmt::Debug for Message<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let epoch = notation::epoch(self.epoch());
        match self {
            Message::Notification { credentials, .. } => {
                write!(f, "Notification({epoch}, {credentials:?})")
            }
            Message::FollowerInfo { reply_to, .. } => {
                let reply_to = notation::epoch(*reply_to);
                write!(f, "FollowerInfo({epoch}, reply to {reply_to})")
            }
            Message::NewEpoch { is_discovered, .. } => match is_discovered {
                true => write!(f, "NewEpoch({epoch}, discovered)"),
                false => write!(f, "NewEpoch({epoch})"),
            },
            Message::AckEpoch { report, .. } => write!(f, "AckEpoch({epoch}, {report:?})"),
            Message::Rejected { .. } => write!(f, "Rejected({epoch})"),
            Message::Trunc { last, to, .. } => {
                write!(f, "Trunc({epoch}, {} to {})", zxid(*last), zxid(*to))
            }
            Message::Diff { prev, entries, .. } => {
                let (prev, entries) = (zxid(*prev), transactions(prev.index, entries));
                write!(f, "Diff({epoch}, after {prev}, {entries})")
            }
            Message::Snap { part, .. } => write!(f, "Snap({epoch}, {})", notation::part(part)),
            Message::NewLeader { last, .. } => {
                write!(f, "NewLeader({epoch}, last {})", zxid(*last))
            }
            Message::Propose {
                prev,
                entries,
                commit,
                round,
                ..
            } => write!(
                f,
                "Propose({epoch}, after {}, {}, commit {}, round {round})",
                zxid(*prev),
                transactions(prev.index, entries),
                commit.0
            ),
            Message::Ack { matched, round, .. } => {
                write!(f, "Ack({epoch}, matched {}, round {round})", matched.0)
            }
        }
    }
}

/// The timers of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Timer {
    /// A follower has received nothing from its leader for too long, or a member without a leader begins the next
    /// round of the election.
    Election,
    /// A leader sends heartbeats, and repeats unanswered messages.
    Heartbeat,
    /// A leader checks that a majority still answers it.
    Quorum,
    /// A leader proposes the queued commands, and any member resumes postponed work. It has zero ticks, so it fires at
    /// the end of the driver's turn.
    Propose,
}
