//! Log compaction with snapshots (section 7).
//!
//! A [`Snapshot`] is the serialised replicated state after some log entry. It replaces the log up to that entry, in
//! memory and on disk. A snapshot consists of parts, and each part has its own record, message and acknowledgement. So
//! a node can save or send a state of any size without interrupting its other work.
//!
//! **Taking a snapshot.** [`Command::Snapshot`](crate::Command::Snapshot) copies the state as of the last committed
//! entry, and passes the copy to the application in [`Output::Copied`]. The application serialises the copy on another
//! thread ([`Replicated::save`]), and returns the parts one by one in [`Command::Save`](crate::Command::Save). Once the
//! last part is written, the records before [`Record::SnapshotBegun`] may be deleted. The node therefore repeats its
//! term and vote in `SnapshotBegun`, and writes the log entries that follow the snapshot again.
//!
//! **Installing a snapshot.** If a follower needs entries that the leader has compacted, the leader sends its snapshot
//! ([`Message::Install`]). The leader sends each part only after the previous one is acknowledged
//! ([`Message::Installing`]). A transfer is valid only in the term in which it began. The follower keeps its state and
//! its log until it has all parts. If the follower receives the snapshot's last entry through AppendEntries in the
//! meantime, it discards the partial snapshot when the next part arrives.
//!
//! **A receiver that fails.** A leader takes no new snapshot during a transfer, because the transfer would have to start
//! again. It stops waiting for a receiver that has not replied since the last quorum check. Without quorum checks, it stops
//! after 30 election timeouts without a reply. The searches and the TLA+ specification omit that timeout.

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
    /// The snapshot that precedes the log, or `None` if the log has never been compacted.
    pub fn snapshot(&self) -> Option<&Arc<Snapshot>> {
        self.snapshot.as_ref()
    }

    /// The snapshot that is being written to this node's disk.
    pub fn incoming_snapshot(&self) -> Option<&Incoming> {
        self.incoming.as_deref()
    }

    /// Whether this node is writing a snapshot that can still be completed: its own, or one from the leader of the
    /// current term. A leader of an earlier term can add no more parts.
    pub(crate) fn is_writing_snapshot(&self) -> bool {
        let mut incoming = self.incoming.iter();
        incoming.any(|incoming| incoming.leader.is_none_or(|term| term == self.term))
    }

    /// Begins a snapshot of this node's own state. Refuses with `Refusal::Busy` in any of these cases:
    ///
    /// - The state machine does not support snapshots.
    /// - No entry has been committed since the last snapshot.
    /// - This node is sending or receiving a snapshot.
    /// - The uncommitted entries, which must be written again, are too much work for one step.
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
        self.begin_snapshot(at, None, fx);
        // Write the entries after the snapshot again, because the records before `SnapshotBegun` will be deleted.
        let mut after = at.index;
        while after < self.log.last().index {
            let entries = crate::replication::batch(config, self.log.after(after), usize::MAX);
            let next = after.plus(entries.len());
            fx.persist(Record::Append { after, entries });
            after = next;
        }
        let state = StateCopy(Box::new(self.replicated.clone()));
        // Pass the copy of the state to the application without waiting for a sync. This is safe because the state
        // results only from committed entries.
        fx.output_before_sync(Output::Copied { at, state });
    }

    /// Whether this node is a leader that is sending its snapshot to a follower that is
    /// [active](crate::Progress::active).
    fn is_sending_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let mut progress = leader.progress.iter();
        progress.any(|p| p.active && matches!(p.flow, Flow::Snapshot { .. }))
    }

    /// Writes a part of this node's own snapshot, which the application has serialised.
    pub(crate) fn on_save(&mut self, part: Part, fx: &mut Effects<Self>) {
        let (at, number) = (part.at, part.number);
        let own = self.incoming.as_ref().is_some_and(|i| i.leader.is_none());
        if !own || !self.write_part(part, fx) {
            // Refuse a part that is not the next one of this node's own snapshot. The node may have restarted since
            // that snapshot began, or may have begun to receive a leader's snapshot instead.
            let request = Request::Snapshot;
            let refusal = Refusal::Busy;
            return fx.output(Output::Refused { request, refusal });
        }
        fx.output(Output::Saved { at, number });
    }

    fn begin_snapshot(&mut self, at: Position, leader: Option<Term>, fx: &mut Effects<Self>) {
        self.incoming = Some(Box::new(Incoming::new(leader, at)));
        fx.persist(Record::SnapshotBegun {
            at,
            own: leader.is_none(),
            term: self.term,
            vote: self.vote,
        });
    }

    /// Writes `part` if it is the next part of the incoming snapshot, and returns whether it was. The last part
    /// completes the snapshot.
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
            self.complete_snapshot(incoming.snapshot, fx);
        }
        true
    }

    /// Replaces the log up to the snapshot's last entry with `snapshot`. If the log lacks that entry, discards the
    /// whole log and loads the replicated state from the snapshot.
    fn complete_snapshot(&mut self, snapshot: Snapshot, fx: &mut Effects<Self>) {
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

    /// Handles InstallSnapshot (Figure 13). The leader sends it when it has compacted entries that this node needs.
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
            // Ignore requests that no correct leader sends. The snapshot's term must not exceed the request's term. The
            // sender must be another node, and must not claim a term in which this node is the leader.
            return;
        }
        if term < self.term {
            return self.reject_stale_term(from, at.index, 0, fx);
        }
        self.become_follower(config, Some(from), fx);
        if term > self.term {
            self.set_term_and_vote(term, None, fx);
        }
        if !self.log.contains(at) {
            if at.index <= self.commit {
                // Never replace a committed entry, even if a faulty leader asks for it.
                return;
            }
            if self.parts_received(term, at) == 0 && part.number == 0 {
                self.begin_snapshot(at, Some(term), fx);
            }
            let last = part.last;
            let written = self.parts_received(term, at) == part.number && self.write_part(part, fx);
            if !(written && last) {
                let next = self.parts_received(term, at);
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

    /// The number of snapshot parts that this node has received from the leader of `term`, for the snapshot whose last
    /// entry is `at`.
    fn parts_received(&self, term: Term, at: Position) -> u64 {
        let incoming = self.incoming.as_deref();
        let incoming = incoming.filter(|i| i.leader == Some(term) && i.snapshot.at == at);
        incoming.map_or(0, |incoming| incoming.snapshot.parts.len() as u64)
    }

    /// Sends `peer` the snapshot part that it needs, starting with the first. An unanswered part is sent again only
    /// after `RESEND_HEARTBEATS` heartbeat intervals. If `announce` is set, also sends a heartbeat.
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
            // The part need not wait for this node's disk, because a snapshot has only committed entries.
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

    /// Handles a follower's reply to InstallSnapshot, and sends the part that the follower asks for (`next`). Sends
    /// nothing if `next` is the part that the leader sent last, because that part may still be in transit.
    pub(crate) fn on_installing(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        at: Position,
        next: u64,
        fx: &mut Effects<Self>,
    ) {
        let Some(leader) = self.record_reply(config, from, term, 0, fx) else {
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

    /// Counts a heartbeat interval for each unanswered snapshot part. A part is sent again after [`RESEND_HEARTBEATS`]
    /// intervals.
    pub(crate) fn count_snapshot_wait(&mut self) {
        if let Role::Leader(leader) = &mut self.role {
            for progress in &mut leader.progress {
                if let Flow::Snapshot { waited, .. } = &mut progress.flow {
                    *waited = waited.saturating_add(1);
                }
            }
        }
    }

    /// Marks the receivers of a snapshot that have been silent for too long as inactive.
    pub(crate) fn expire_silent_receivers(&mut self, config: &Config<S>) {
        if let Role::Leader(leader) = &mut self.role {
            let progress = leader.progress.iter_mut();
            let receivers = progress.filter(|of| matches!(of.flow, Flow::Snapshot { .. }));
            let receivers = receivers.map(|of| (of.member, &mut of.active));
            leader.silence.on_heartbeat(config, receivers);
        }
    }
}
