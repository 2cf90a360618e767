//! Log compaction: a member's own snapshots, and the snapshot that a leader sends in a SNAP.
//!
//! Both are written part by part, interleaved with the member's other work. Until the last part is durable, the old history
//! remains in effect, so a crash in between loses nothing (ZOOKEEPER-3642). Snapshots cover only delivered transactions,
//! so no leader ever needs to truncate one.

use crate::storage::{part_records, tail_records};
use crate::synchronization::needs_snapshot;
use crate::{Config, Epoch, Output, Record, StateMachine, Zab, Zxid};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::transfer::Incoming;
use quorate_replicated::{Part, Replicated, Request, Snapshot, StateCopy, batch};
use std::sync::Arc;

impl<S: StateMachine> Zab<S> {
    /// The snapshot that this member is receiving from its leader, and the number of parts that it has.
    pub fn receiving(&self) -> Option<(Zxid, u64)> {
        let incoming = self.incoming.as_deref().filter(|i| i.leader.is_some())?;
        Some((incoming.snapshot.at, incoming.snapshot.parts.len() as u64))
    }

    /// Begins a snapshot of this member's own state, unless there is nothing new or a SNAP is in progress.
    pub(crate) fn on_snapshot(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let at = self.log.position(self.commit);
        let later = || self.log.after(at.index).map(|entry| &entry.payload);
        let is_possible = S::snapshots().is_some()
            && at.index > self.log.base().index
            && batch::fit_one_step::<S>(later());
        // A new snapshot would restart any SNAP that this leader is sending.
        let is_sending = self.leading().is_some_and(|leader| {
            let mut reports = leader.synchronizing();
            reports.any(|report| needs_snapshot(&self.log, report.credentials.last))
        });
        if !is_possible || self.receiving().is_some() || is_sending {
            return fx.output(Output::busy(Request::Snapshot));
        }
        self.begin_snapshot(at, None, fx);
        // The records before the snapshot will be released, so the transactions after it are written again.
        for record in tail_records(config, &self.log, at.index) {
            fx.persist(record);
        }
        let state = StateCopy(Box::new(self.replicated.clone()));
        fx.output_before_sync(Output::Copied { at, state });
    }

    /// Writes a part of this member's own snapshot.
    pub(crate) fn on_save(&mut self, part: Part, fx: &mut Effects<Self>) {
        let (at, number) = (part.at, part.number);
        let is_own = self.incoming.as_ref().is_some_and(|i| i.leader.is_none());
        if is_own && self.write_part(part, fx) {
            fx.output(Output::Saved { at, number });
        } else {
            // A leader's snapshot has replaced this one, or the member has restarted.
            fx.output(Output::busy(Request::Snapshot));
        }
    }

    pub(crate) fn on_snap(&mut self, leader: NodeId, part: Part, fx: &mut Effects<Self>) {
        let (epoch, at) = (self.epochs.accepted, part.at);
        if !self.log.contains(at) && at.index > self.commit && at.term <= epoch {
            let incoming = self.incoming.as_deref();
            let received = incoming.map_or(0, |incoming| incoming.received(epoch, at));
            if received == 0 && part.number == 0 {
                self.begin_snapshot(at, Some(epoch), fx);
            }
            if received == part.number {
                self.write_part(part, fx);
            }
        }
        self.report(leader, fx);
    }

    fn begin_snapshot(&mut self, at: Zxid, leader: Option<Epoch>, fx: &mut Effects<Self>) {
        self.incoming = Some(Box::new(Incoming::new(leader, at)));
        let is_own = leader.is_none();
        fx.persist(Record::SnapshotBegun { at, is_own });
        fx.persist(Record::Epochs(self.epochs));
    }

    /// Writes the part if it is the next one of the incoming snapshot, and returns whether it is.
    fn write_part(&mut self, part: Part, fx: &mut Effects<Self>) -> bool {
        let incoming = self.incoming.as_mut();
        if !incoming.is_some_and(|incoming| incoming.snapshot.add(&part)) {
            return false;
        }
        let is_last = part.last;
        fx.persist(Record::SnapshotPart(Box::new(part)));
        if let Some(incoming) = self.incoming.take_if(|_| is_last) {
            self.complete_snapshot(incoming.snapshot, fx);
        }
        true
    }

    /// Replaces the log up to the snapshot, or all of it if the log does not contain that transaction.
    fn complete_snapshot(&mut self, snapshot: Snapshot, fx: &mut Effects<Self>) {
        let at = snapshot.at;
        if !self.log.contains(at) {
            let Some(state) = Replicated::load(&snapshot.parts) else {
                return fx.output(Output::Unreadable { at });
            };
            let applied = state.latest();
            (self.replicated, self.commit) = (state, at.index);
            fx.output(Output::Installed { at, applied });
        }
        fx.persist(Record::SnapshotComplete);
        self.forgotten.extend(self.log.begin_after(at));
        self.snapshot = Some(Arc::new(snapshot));
    }

    /// Returns the whole durable state as records. Rewriting a short log lets the storage release old segments that it
    /// shares with other groups. The result is empty if the state is too large for one step, or if a snapshot is being
    /// written.
    pub(crate) fn compacted(&self, config: &Config<S>) -> Vec<Record<S::Command>> {
        let (at, snapshot) = (self.log.base(), self.snapshot.as_deref());
        let payloads = self.log.entries().map(|entry| &entry.payload);
        if self.incoming.is_some() || !batch::is_small_log::<S>(snapshot, payloads) {
            return Vec::new();
        }
        let begun = snapshot.map(|_| Record::SnapshotBegun { at, is_own: true });
        let mut records = Vec::from_iter(begun);
        records.push(Record::Epochs(self.epochs));
        records.extend(tail_records(config, &self.log, at.index));
        records.extend(snapshot.into_iter().flat_map(part_records));
        records
    }
}
