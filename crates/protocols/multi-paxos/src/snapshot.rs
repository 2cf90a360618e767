//! Snapshots: compaction of the chosen slots, and their transfer to a member that lacks them.
//!
//! A snapshot is a [checkpoint](quorate_machine::Checkpoint). Its first record is followed by the promise and by all
//! votes after it, because the records before it are released once it is complete.
//!
//! A leader takes no new snapshot during a transfer, because the transfer would have to start again. It stops waiting for a
//! receiver that has not answered since the last quorum check, or without quorum checks for 30 election timeouts.

use crate::slots::all_runs;
use crate::{Accepted, Ballot, Message, MultiPaxos, Record, Role, Slots};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::transfer::Incoming;
use quorate_replicated::{
    Config, Index, Output, Part, Position, Replicated, Request, Snapshot, StateCopy, StateMachine,
    Term, batch,
};
use std::sync::Arc;

/// The position of a snapshot. It has no term, because members choose the same value in different ballots.
pub(crate) fn position(index: Index) -> Position {
    let term = Term(0);
    Position { term, index }
}

/// The records that restate a promise and the votes after `after`.
pub(crate) fn restated<S: StateMachine>(
    config: &Config<S>,
    ballot: Ballot,
    chosen: Index,
    slots: &Slots<S::Command>,
    after: Index,
) -> impl Iterator<Item = Record<S::Command>> + use<S> {
    let votes = all_runs(config, slots, after).into_iter();
    let votes = votes.map(move |run| Record::Accepted { run, chosen });
    std::iter::once(Record::Promised { ballot, chosen }).chain(votes)
}

/// The records that store `snapshot` as a checkpoint, together with the `restated` records.
pub(crate) fn checkpoint<C>(
    snapshot: &Snapshot,
    restated: impl Iterator<Item = Record<C>>,
) -> Vec<Record<C>> {
    let at = snapshot.at.index;
    let mut records = vec![Record::SnapshotBegun { at }];
    records.extend(restated);
    records.extend(snapshot.all_parts().map(Box::new).map(Record::SnapshotPart));
    records.push(Record::SnapshotComplete);
    records
}

impl<S: StateMachine> MultiPaxos<S> {
    /// See [`Machine::compact`](quorate_machine::Machine::compact). A long log waits for its next snapshot instead.
    pub(crate) fn compacted(&self, config: &Config<S>) -> Vec<Record<S::Command>> {
        let base = self.slots.base();
        let values = self.slots.after(base).map(|(_, vote)| &vote.value);
        let is_saving = self.incoming.iter().any(|one| one.leader.is_none());
        let snapshot = self.snapshot.as_deref();
        if is_saving || self.is_receiving() || !batch::is_small_log::<S>(snapshot, values) {
            return Vec::new();
        }
        let restated = restated(config, self.promised, self.chosen, &self.slots, base);
        match snapshot {
            Some(snapshot) => checkpoint(snapshot, restated),
            None => restated.collect(),
        }
    }

    /// Whether the current leader is sending a snapshot that this member still needs.
    fn is_receiving(&self) -> bool {
        self.incoming.iter().any(|incoming| {
            incoming.leader == Some(self.promised.into())
                && incoming.snapshot.at.index > self.chosen
        })
    }

    /// Whether a member that answers is receiving the present snapshot. A new one would restart the transfer.
    fn is_sending(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let mut progress = leader.progress.iter();
        progress.any(|of| of.is_active && of.transfer.is_some())
    }

    /// Begins a snapshot of this member's own state.
    pub(crate) fn on_snapshot(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let later = || self.slots.after(self.executed).map(|(_, vote)| &vote.value);
        let is_possible = S::snapshots().is_some()
            && self.executed > self.slots.base()
            && batch::fit_one_step::<S>(later());
        if !is_possible || self.is_receiving() || self.is_sending() {
            return fx.output(Output::busy(Request::Snapshot));
        }
        let at = position(self.executed);
        self.begin(config, Incoming::new(None, at), fx);
        let state = StateCopy(Box::new(self.replicated.clone()));
        // The copy reflects only chosen values, so it need not wait for this member's sync.
        fx.output_before_sync(Output::Copied { at, state });
    }

    /// Writes a part of this member's own snapshot.
    pub(crate) fn on_save(&mut self, part: Part, fx: &mut Effects<Self>) {
        let (at, number) = (part.at, part.number);
        let is_own = self.incoming.iter().any(|one| one.leader.is_none());
        if is_own && self.write_part(part, fx) {
            fx.output(Output::Saved { at, number });
        } else {
            fx.output(Output::busy(Request::Snapshot));
        }
    }

    fn begin(&mut self, config: &Config<S>, incoming: Incoming, fx: &mut Effects<Self>) {
        let at = incoming.snapshot.at.index;
        self.incoming = Some(Box::new(incoming));
        fx.persist(Record::SnapshotBegun { at });
        for record in restated(config, self.promised, self.chosen, &self.slots, at) {
            fx.persist(record);
        }
    }

    /// Writes the part if it is the next one, and returns whether it is.
    fn write_part(&mut self, part: Part, fx: &mut Effects<Self>) -> bool {
        if !self.incoming.iter_mut().any(|one| one.snapshot.add(&part)) {
            return false;
        }
        let is_last = part.last;
        fx.persist(Record::SnapshotPart(Box::new(part)));
        if let Some(incoming) = self.incoming.take_if(|_| is_last) {
            self.complete(incoming.snapshot, fx);
        }
        true
    }

    fn complete(&mut self, snapshot: Snapshot, fx: &mut Effects<Self>) {
        let at = snapshot.at;
        if at.index > self.executed {
            let Some(state) = Replicated::load(&snapshot.parts) else {
                return fx.output(Output::Unreadable { at });
            };
            let applied = state.latest();
            (self.replicated, self.executed, self.chosen) = (state, at.index, at.index);
            fx.output(Output::Installed { at, applied });
        }
        fx.persist(Record::SnapshotComplete);
        let mut replaced = self.slots.begin_after(at.index);
        if !replaced.drop_some() {
            self.forgotten.push(replaced);
        }
        self.snapshot = Some(Arc::new(snapshot));
    }

    /// Takes a part of the leader's snapshot. The member keeps its state and its votes until it has all parts.
    pub(crate) fn on_install(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        ballot: Ballot,
        part: Part,
        fx: &mut Effects<Self>,
    ) {
        if self.rejects(from, ballot, fx) {
            return;
        }
        self.follow(config, Some(from), fx);
        self.promise(ballot, fx);
        let (term, at) = (Term::from(ballot), part.at);
        let received = |member: &Self| {
            let incoming = member.incoming.as_deref();
            incoming.map_or(0, |incoming| incoming.received(term, at))
        };
        if at.index > self.chosen && part.number == received(self) {
            if part.number == 0 {
                self.begin(config, Incoming::new(Some(term), at), fx);
            }
            self.write_part(part, fx);
        }
        if at.index > self.chosen {
            let (at, next) = (at.index, received(self));
            return fx.send(from, Message::Installing { ballot, at, next });
        }
        let accepted = Accepted {
            ballot,
            after: at.index,
            last: at.index,
            through: self.slots.end_of_run(ballot, self.chosen),
            round: 0,
        };
        fx.send(from, Message::Accepted(accepted));
    }

    /// Sends `peer` the part of the snapshot that is due, if any.
    pub(crate) fn send_snapshot(&mut self, peer: NodeId, fx: &mut Effects<Self>) {
        if let (Role::Leader(leader), Some(snapshot)) = (&mut self.role, &self.snapshot)
            && let Some(progress) = leader.of(peer)
            && let Some(part) = progress
                .transfer
                .get_or_insert_default()
                .next_part(snapshot)
        {
            let (ballot, part) = (self.promised, Box::new(part));
            fx.send_before_sync(peer, Message::Install { ballot, part });
        }
    }

    pub(crate) fn on_installing(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        at: Index,
        next: u64,
        fx: &mut Effects<Self>,
    ) {
        let (Role::Leader(leader), true) = (&mut self.role, ballot == self.promised) else {
            return;
        };
        leader.silence.on_reply(from);
        if let Some(progress) = leader.of(from)
            && let Some(transfer) = &mut progress.transfer
            && transfer.on_answer(position(at), next)
        {
            progress.is_active = true;
            self.send_snapshot(from, fx);
        }
    }
}
