//! Snapshots: log compaction (Raft paper, section 7).
//!
//! A [`Snapshot`] is the replicated state at a position, as bytes in parts. It takes the place of the log up to there, which
//! is then forgotten, in memory and on disk. A part is the unit of everything that is done with it: one record, one
//! message, one acknowledgement. So a state of any size is saved and sent beside the node's other work.
//!
//! **A node's own snapshot.** [`Command::Snapshot`](crate::Command::Snapshot) copies the state as of the last committed
//! entry and hands it to the application in [`Output::Copied`], which turns it into bytes on a thread of its own
//! ([`Replicated::save`]) and returns them with [`Command::Save`](crate::Command::Save), part by part.
//! [`Record::SnapshotBegun`] marks where the disk's log may begin once the last part is there: with it, term, vote and the
//! entries after the position are written anew.
//!
//! **A follower's.** A leader that no longer has the entries that a follower needs sends its snapshot, one part after the
//! acknowledgement of the last ([`Message::Install`], [`Message::Installing`]). A transfer belongs to the term of its
//! leader. The follower keeps its state and its log until it has all parts; what appends have brought it meanwhile makes the
//! transfer superfluous.

use crate::{
    Config, Flow, Message, Output, Position, Raft, Record, Refusal, Replicated, Request, Role,
    StateMachine, Term,
};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::batch::fit_one_step;
use quorate_replicated::transfer::{Incoming, RESEND_HEARTBEATS};
use quorate_replicated::{Part, Snapshot, StateCopy};
use std::sync::Arc;

impl<S: StateMachine> Raft<S> {
    /// The snapshot that the log follows, if it does not begin at its start.
    pub fn snapshot(&self) -> Option<&Arc<Snapshot>> {
        self.snapshot.as_ref()
    }

    /// The snapshot that is being written to this node's disk.
    pub fn incoming_snapshot(&self) -> Option<&Incoming> {
        self.incoming.as_deref()
    }

    /// Whether there may be further parts of a snapshot. One that an earlier leader has sent stays as it is.
    pub(crate) fn is_writing_snapshot(&self) -> bool {
        let mut incoming = self.incoming.iter();
        incoming.any(|incoming| incoming.leader.is_none_or(|term| term == self.term))
    }

    /// Begins a snapshot of this node's own state, unless there is nothing new or another one is being written.
    pub(crate) fn on_snapshot(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let at = self.log.position(self.commit);
        let later = || self.log.after(at.index).map(|entry| &entry.payload);
        let possible = S::snapshots().is_some()
            && at.index > self.log.base().index
            && fit_one_step::<S>(later());
        let receives = |incoming: &Incoming| incoming.leader == Some(self.term);
        let receives = self.incoming.as_deref().is_some_and(receives);
        if !possible || receives || self.is_sending_snapshot() {
            let request = Request::Snapshot;
            let refusal = Refusal::Busy;
            return fx.output(Output::Refused { request, refusal });
        }
        self.begin(at, None, fx);
        // Entries after the position are written anew, as the records before this one will be released.
        let mut after = at.index;
        while after < self.log.last().index {
            let entries = crate::replication::batch(config, self.log.after(after), usize::MAX);
            let next = after.plus(entries.len());
            fx.persist(Record::Append { after, entries });
            after = next;
        }
        let state = StateCopy(Box::new(self.replicated.clone()));
        // Committed state claims nothing about this disk.
        fx.output_before_sync(Output::Copied { at, state });
    }

    /// Whether a follower that answers is being sent the present snapshot: with a new one it would have to begin again.
    fn is_sending_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let mut progress = leader.progress.iter();
        progress.any(|p| p.active && matches!(p.flow, Flow::Snapshot { .. }))
    }

    /// A part of this node's own snapshot.
    pub(crate) fn on_save(&mut self, part: Part, fx: &mut Effects<Self>) {
        let (at, number) = (part.at, part.number);
        let own = self.incoming.as_ref().is_some_and(|i| i.leader.is_none());
        if !own || !self.write_part(part, fx) {
            // An installed snapshot has taken its place, or the node has restarted.
            let request = Request::Snapshot;
            let refusal = Refusal::Busy;
            return fx.output(Output::Refused { request, refusal });
        }
        fx.output(Output::Saved { at, number });
    }

    fn begin(&mut self, at: Position, leader: Option<Term>, fx: &mut Effects<Self>) {
        self.incoming = Some(Box::new(Incoming::new(leader, at)));
        fx.persist(Record::SnapshotBegun {
            at,
            own: leader.is_none(),
            term: self.term,
            vote: self.vote,
        });
    }

    /// Writes the part if it is the next one of the incoming snapshot, and with the last one all that follows from it.
    fn write_part(&mut self, part: Part, fx: &mut Effects<Self>) -> bool {
        let Some(incoming) = &mut self.incoming else {
            return false;
        };
        if !incoming.snapshot.add(&part) {
            return false;
        }
        let last = part.last;
        fx.persist(Record::SnapshotPart(Box::new(part)));
        if last && let Some(incoming) = self.incoming.take() {
            self.complete(incoming.snapshot, fx);
        }
        true
    }

    /// All parts are there: the snapshot takes the place of the log up to its position, or of all of it.
    fn complete(&mut self, snapshot: Snapshot, fx: &mut Effects<Self>) {
        let at = snapshot.at;
        if !self.log.contains(at) {
            let Some(state) = Replicated::load(&snapshot.parts) else {
                return fx.output(Output::Unreadable { at });
            };
            let applied = state.latest();
            self.members.install(state.members());
            self.replicated = state;
            self.commit = at.index;
            fx.output(Output::Installed { at, applied });
        }
        fx.persist(Record::SnapshotComplete);
        self.forgotten.extend(self.log.begin_after(at));
        self.snapshot = Some(Arc::new(snapshot));
    }

    /// A leader sends a part of its snapshot, as its log does not reach back to the end of this node's.
    pub(crate) fn on_install(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        part: Part,
        fx: &mut Effects<Self>,
    ) {
        let at = part.at;
        if at.term > term || from == config.id || (self.is_leader() && term == self.term) {
            return; // no leader that follows the protocol sends this
        }
        if term < self.term {
            return self.refuse(from, at.index, 0, fx);
        }
        self.follow(config, Some(from), fx);
        if term > self.term {
            self.enter(term, None, fx);
        }
        if !self.log.contains(at) {
            if at.index <= self.commit {
                return; // committed entries are never replaced, whoever asks
            }
            if self.received(term, at) == 0 && part.number == 0 {
                self.begin(at, Some(term), fx);
            }
            let last = part.last;
            let written = self.received(term, at) == part.number && self.write_part(part, fx);
            if !(written && last) {
                let next = self.received(term, at);
                return fx.send(from, Message::Installing { term, at, next });
            }
        }
        if self.log.contains(at) {
            self.incoming.take_if(|incoming| incoming.leader.is_some());
            let matched = at.index;
            let round = 0;
            let message = Message::Appended {
                term,
                matched,
                round,
            };
            fx.send(from, message);
        }
    }

    /// How many parts there are of the snapshot that the leader of `term` sends.
    fn received(&self, term: Term, at: Position) -> u64 {
        let incoming = self.incoming.as_deref();
        let incoming = incoming.filter(|i| i.leader == Some(term) && i.snapshot.at == at);
        incoming.map_or(0, |incoming| incoming.snapshot.parts.len() as u64)
    }

    /// A follower needs what the snapshot has: sends the part that is due; if `announce`, a heartbeat as well.
    pub(crate) fn send_snapshot(&mut self, peer: NodeId, announce: bool, fx: &mut Effects<Self>) {
        let (Role::Leader(leader), Some(snapshot)) = (&mut self.role, &self.snapshot) else {
            return;
        };
        let (term, round, at) = (self.term, leader.round, snapshot.at);
        let Some(progress) = leader.of_mut(peer) else {
            return;
        };
        let (number, due) = match progress.flow {
            Flow::Snapshot {
                at: sending,
                part,
                waited,
            } if sending == at => (part, waited >= RESEND_HEARTBEATS),
            _ => (0, true),
        };
        if due && let Some(part) = snapshot.part(number) {
            progress.flow = Flow::Snapshot {
                at,
                part: number,
                waited: 0,
            };
            let part = Box::new(part);
            // Committed, so no claim about this disk.
            fx.send_before_sync(peer, Message::Install { term, part });
        }
        if announce {
            let message = Message::Append {
                term,
                prev: at,
                entries: Vec::new(),
                commit: self.commit,
                round,
            };
            fx.send_before_sync(peer, message);
        }
    }

    /// A follower has the parts of a snapshot before `next` on its disk.
    pub(crate) fn on_installing(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        at: Position,
        next: u64,
        fx: &mut Effects<Self>,
    ) {
        let Some(leader) = self.heard_by_leader(config, from, term, 0, fx) else {
            return;
        };
        if let Some(progress) = leader.of_mut(from)
            && let Flow::Snapshot {
                at: sending,
                part,
                waited,
            } = &mut progress.flow
            && *sending == at
            && *part != next
        {
            *part = next;
            *waited = RESEND_HEARTBEATS;
            self.send_snapshot(from, false, fx);
        }
    }

    /// Another heartbeat interval has passed without an answer to the parts that were sent.
    pub(crate) fn wait_for_installs(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            for progress in &mut leader.progress {
                if let Flow::Snapshot { waited, .. } = &mut progress.flow {
                    *waited = waited.saturating_add(1);
                }
            }
        }
    }
}
