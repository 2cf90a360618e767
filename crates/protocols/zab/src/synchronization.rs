//! Phase 2, synchronization: a follower adopts the leader's history, and then the leader's epoch.
//!
//! The leader sends one step at a time, and derives it from the follower's last [`Report`](crate::Report):
//!
//! | the follower's history | step |
//! |---|---|
//! | ends before the leader's snapshot | SNAP: the next part of the snapshot |
//! | ends in a transaction that the leader lacks | TRUNC to the last common transaction |
//! | lacks some of the leader's initial history | DIFF: the next batch |
//! | otherwise | NEWLEADER |
//!
//! The follower can crash between any two steps, and then takes part in elections with a partial history. Two rules make
//! every intermediate state safe. A step never removes a transaction of the leader's history, which includes all
//! committed ones. And the current epoch changes last: a follower with the new epoch and an incomplete history would win
//! elections against members with the complete one (ZOOKEEPER-4643).

use crate::{Config, Message, Record, Role, Stage, StateMachine, Zab, Zxid};
use quorate_machine::{Effects, NodeId};
use quorate_replicated::{Entry, Index, Log, batch};

impl<S: StateMachine> Zab<S> {
    /// Sends `peer` the next synchronization step, which is chosen from its last report.
    pub(crate) fn synchronize(&mut self, config: &Config<S>, peer: NodeId, fx: &mut Effects<Self>) {
        let Role::Leading(leader) = &mut self.role else {
            return;
        };
        let initial = leader.initial.index;
        let stage = leader.learner_mut(peer).map(|of| &mut of.stage);
        let Some(Stage::Synchronizing { report, is_sent }) = stage else {
            return;
        };
        *is_sent = true;
        let (epoch, last) = (self.epochs.accepted, report.credentials.last);
        let message = if needs_snapshot(&self.log, last) {
            let received = report.receiving.filter(|(at, _)| *at == self.log.base());
            let number = received.map_or(0, |(_, parts)| parts);
            let part = self.snapshot.as_ref().and_then(|all| all.part(number));
            let Some(part) = part.map(Box::new) else {
                return;
            };
            Message::Snap { epoch, part }
        } else if !self.log.contains(last) {
            let to = self.log.last_at_most(last.index, last.term);
            Message::Trunc { epoch, last, to }
        } else if last.index < initial {
            let missing = usize::try_from(initial.0 - last.index.0).unwrap_or(usize::MAX);
            let (prev, entries) = (
                last,
                batch::take(config, self.log.after(last.index), missing),
            );
            Message::Diff {
                epoch,
                prev,
                entries,
            }
        } else {
            Message::NewLeader { epoch, last }
        };
        // The message need not wait for the disk: the epoch and the initial history were durable before `NewEpoch` was
        // sent, and a snapshot contains only committed transactions.
        fx.send_before_sync(peer, message);
    }

    /// Whether the leader of the accepted epoch has synchronized this member. From then on its history only grows.
    pub(crate) fn is_synchronized(&self) -> bool {
        self.epochs.current == self.epochs.accepted
    }

    pub(crate) fn on_trunc(
        &mut self,
        leader: NodeId,
        last: Zxid,
        to: Zxid,
        fx: &mut Effects<Self>,
    ) {
        let applies = !self.is_synchronized() && self.log.last() == last;
        if applies && self.log.contains(to) && to.index >= self.commit {
            self.append(to.index, Vec::new(), fx);
        }
        self.report(leader, fx);
    }

    pub(crate) fn on_diff(
        &mut self,
        leader: NodeId,
        prev: Zxid,
        entries: Vec<Entry<S::Command>>,
        fx: &mut Effects<Self>,
    ) {
        if self.log.last() == prev && Log::accepts(prev, &entries, self.epochs.accepted) {
            self.append(prev.index, entries, fx);
        }
        self.report(leader, fx);
    }

    pub(crate) fn on_new_leader(&mut self, leader: NodeId, last: Zxid, fx: &mut Effects<Self>) {
        if !self.is_synchronized() {
            if self.log.last() != last {
                return self.report(leader, fx);
            }
            // Records become durable in order, so the history is durable before the epoch, and both before the answer.
            self.epochs.current = self.epochs.accepted;
            fx.persist(Record::Epochs(self.epochs));
        }
        self.acknowledge(leader, 0, fx);
    }

    /// Replaces the history after `after`, in memory and on disk.
    pub(crate) fn append(
        &mut self,
        after: Index,
        entries: Vec<Entry<S::Command>>,
        fx: &mut Effects<Self>,
    ) {
        self.log.splice(after, entries.iter().cloned());
        fx.persist_entries(after.0, Record::Append { after, entries });
        // Abandon a SNAP in progress if delayed messages have supplied the transactions that it covers.
        self.incoming
            .take_if(|i| i.leader.is_some() && self.log.contains(i.snapshot.at));
    }
}

/// Whether a history that ends at `last` lacks transactions that `log` has only in its snapshot.
pub(crate) fn needs_snapshot<C>(log: &Log<C>, last: Zxid) -> bool {
    last.term < log.base().term || last.index < log.base().index
}
