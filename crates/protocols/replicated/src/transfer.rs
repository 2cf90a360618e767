//! The transfer of a snapshot, one part after the acknowledgement of the previous one.
//!
//! The sender keeps a [`Transfer`] for each receiver. The receiver keeps an [`Incoming`], writes each part to its disk,
//! and answers with the number of the part that it needs next. A transfer belongs to the term of its sender: two
//! members may encode the same state in different parts.

use crate::{Config, Part, Position, Snapshot, StateMachine, Term};
use quorate_machine::NodeId;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

/// Heartbeats without an answer after which a part is sent again. Until then it may be on a slow link or a slow disk.
pub const RESEND_HEARTBEATS: u8 = 10;

/// The number of election timeouts without a reply after which a leader without quorum checks gives up a receiver. The time
/// is long because a live receiver sends no reply while it syncs a part or loads the state.
const RECEIVER_ELECTION_TIMEOUTS: u32 = 30;

/// For each receiver, the ticks since its last reply.
///
/// A leader takes no snapshot during a transfer to an active member. Without quorum checks, a failed receiver would stay active,
/// and prevent snapshots for ever. Comparisons of two states ignore this clock, so that it adds no states to a search.
#[doc(hidden)]
#[derive(Clone, Debug, Default, Eq)]
pub struct Silence(BTreeMap<NodeId, u32>);

impl PartialEq for Silence {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Hash for Silence {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Silence {
    /// Restarts the clock of a member.
    pub fn on_reply(&mut self, from: NodeId) {
        self.0.remove(&from);
    }

    /// Counts a heartbeat interval for each receiver, and clears the flag of those that are no longer active.
    pub fn on_heartbeat<'a, S: StateMachine>(
        &mut self,
        config: &Config<S>,
        receivers: impl Iterator<Item = (NodeId, &'a mut bool)>,
    ) {
        if config.check_quorum {
            return;
        }
        let timeout = config.election_ticks.end();
        let timeout = timeout.saturating_mul(RECEIVER_ELECTION_TIMEOUTS);
        let before = std::mem::take(&mut self.0);
        for (member, is_active) in receivers {
            let ticks = before.get(&member).copied().unwrap_or_default();
            let ticks = ticks.saturating_add(config.heartbeat_ticks);
            self.0.insert(member, ticks);
            if ticks >= timeout {
                *is_active = false;
            }
        }
    }
}

/// The sender's progress with one receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Transfer {
    /// The position of the snapshot that is being sent.
    pub at: Position,
    /// The part that the receiver needs.
    pub part: u64,
    /// Heartbeats since that part was sent.
    pub waited: u8,
}

impl Transfer {
    /// The part to send now, if one is due. The transfer restarts if `snapshot` is not the one that it was sending.
    pub fn next_part(&mut self, snapshot: &Snapshot) -> Option<Part> {
        if self.at != snapshot.at {
            (self.at, self.part) = (snapshot.at, 0);
        } else if self.waited < RESEND_HEARTBEATS {
            return None;
        }
        self.waited = 0;
        snapshot.part(self.part)
    }

    /// Records that the receiver needs part `next` of the snapshot at `at`. Returns whether that makes a part due.
    pub fn on_answer(&mut self, at: Position, next: u64) -> bool {
        let is_new = self.at == at && self.part != next;
        if is_new {
            (self.part, self.waited) = (next, RESEND_HEARTBEATS);
        }
        is_new
    }

    /// Counts a heartbeat interval without an answer.
    pub fn on_heartbeat(&mut self) {
        self.waited = self.waited.saturating_add(1).min(RESEND_HEARTBEATS);
    }
}

/// A snapshot that is being written to this node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Incoming {
    /// The term of the leader that sends it; `None` if it is this node's own.
    pub leader: Option<Term>,
    /// The parts so far. [`Snapshot::add`] accepts only the next one.
    pub snapshot: Snapshot,
}

impl Incoming {
    /// A snapshot at `at` without any parts yet.
    pub fn new(leader: Option<Term>, at: Position) -> Self {
        let parts = Vec::new();
        let snapshot = Snapshot { at, parts };
        Incoming { leader, snapshot }
    }

    /// The number of parts received of the snapshot at `at` from the leader of `term`; 0 if this is another snapshot.
    pub fn received(&self, term: Term, at: Position) -> u64 {
        match self.leader == Some(term) && self.snapshot.at == at {
            true => self.snapshot.parts.len() as u64,
            false => 0,
        }
    }
}
