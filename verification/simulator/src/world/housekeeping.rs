//! The driver's work in a turn apart from steps: it renews the time, pauses timers for slow disks, and compacts the log.

use super::{Step, World};
use crate::journal::{COMPACTION, Cause};
use crate::node::Compaction;
use crate::subject::{Subject, Violation};
use crate::time::Moment;
use quorate_machine::Machine;

/// A compaction writes its later batches without pauses, so that one which never ends is noticed within a run.
const PAUSED_BATCHES: u64 = 200;
/// A compaction with more batches is taken for an endless one.
const BATCHES_MAX: u64 = 10_000;

impl<S: Subject> World<S> {
    /// Begins a turn of `node`, in which it learns that `synced` records have become durable.
    pub(super) fn begin_turn(&mut self, node: usize, synced: u64) {
        if !self.driver.is_varied {
            return;
        }
        if !self.active.is_empty() {
            self.send_notices();
        }
        let now = Moment(self.now);
        let Some(up) = &mut self.nodes[node].up else {
            return;
        };
        // A machine knows that a new turn has begun after a sync, a timer, or work that it has left for that turn.
        let is_due = up.turn.timers.earliest().is_some_and(|due| due <= now);
        let may_continue = synced == 0 && !is_due && !up.is_restless();
        self.driver
            .begin_turn(&mut up.time, may_continue, self.calm.is_some());
        if let Some(compaction) = &mut up.compaction {
            compaction.awaited = compaction.awaited.saturating_sub(synced);
        }
        let mut delayed = Vec::new();
        if !up.notices.is_empty() {
            up.notices.retain(|(_, until)| now < *until);
            delayed.extend(up.notices.iter().map(|(peer, _)| *peer));
        }
        let (config, timers) = (self.subject.config(node), &mut up.turn.timers);
        up.delays
            .begin_turn(now, delayed, synced, &up.host, config, timers);
    }

    /// Delivers the notices of nodes with slow disks. Only a turn reads them, so they need no events of their own.
    fn send_notices(&mut self) {
        let now = Moment(self.now);
        for from in 0..self.nodes.len() {
            let sender = &mut self.nodes[from];
            let (id, is_waiting) = (
                sender.id,
                sender.disk.syncing > 0 && sender.paused.is_none(),
            );
            let Some(up) = sender.up.as_mut().filter(|_| is_waiting) else {
                continue;
            };
            let until = now + up.delays.valid();
            for receiver in up.delays.notices(now, &up.host) {
                let to = self.nodes.iter().position(|node| node.id == receiver);
                let cuts = |to, fault: &usize| self.faults[*fault].fault.cuts(from, to);
                let to = to.filter(|to| !self.active.iter().any(|fault| cuts(*to, fault)));
                if let Some(up) = to.and_then(|to| self.nodes[to].up.as_mut()) {
                    up.notices.retain(|(peer, _)| *peer != id);
                    up.notices.push((id, until));
                }
            }
        }
    }

    /// Begins or continues a compaction at the end of a turn. As in the driver, the node takes steps while a part of
    /// the records is synced.
    pub(super) fn compact(&mut self, node: usize) -> Step {
        let state = &mut self.nodes[node];
        state.turns += 1;
        let Some(up) = state.up.as_mut().filter(|_| self.driver.compacts) else {
            return Ok(());
        };
        let progress = up.compaction.take_if(|progress| progress.awaited == 0);
        if progress.is_none() && (up.compaction.is_some() || state.turns < state.compacts_in) {
            return Ok(());
        }
        // A compaction takes time in proportion to the state, so the pauses grow with the run.
        state.compacts_in = state.turns + self.driver.random.below(4 + state.turns);
        let id = state.id;
        let (mut last, mut batches) =
            progress.map_or((None, 0), |one| (Some(one.last), one.batches));
        if last.is_none()
            && up
                .host
                .machine
                .compact(self.subject.config(node), None)
                .is_empty()
        {
            return Ok(());
        }
        self.journal
            .note(self.now, || format!("{id} compacts its log"));
        loop {
            self.journal
                .event(self.now, id, || Cause::Timeout(COMPACTION.to_owned()));
            let previous = last.take();
            self.with(node, |host, config, fx, env| {
                last = host.compact(config, previous.as_ref(), fx, env);
            });
            let state = &mut self.nodes[node];
            if last.is_none() {
                state.disk.end_compaction(&mut self.driver, &|one, other| {
                    self.subject.restarts_alike(node, one, other)
                })?;
                break;
            }
            if batches == 0 {
                state.disk.begin_compaction();
            }
            batches += 1;
            Violation::unless(batches < BATCHES_MAX, "a compaction ends", || {
                format!("`compact` of {id} has returned records {batches} times in a row")
            })?;
            if batches < PAUSED_BATCHES && self.driver.random.percent(50) {
                break;
            }
        }
        if let (Some(up), Some(last)) = (&mut self.nodes[node].up, last) {
            up.compaction = Some(Compaction {
                last,
                batches,
                awaited: up.host.gate().unsynced(),
            });
        }
        self.release(node)
    }
}
