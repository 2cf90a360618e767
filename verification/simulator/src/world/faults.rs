//! The beginning and the end of each fault, and the calm after the last one.

use super::damage::Damage;
use super::{PROGRESS, Step, World};
use crate::Time;
use crate::clock::Timeouts;
use crate::fault::Fault;
use crate::node::Up;
use crate::queue::What;
use crate::scramble::ERRATIC;
use crate::subject::{Subject, View, Violation};
use crate::time::Moment;

/// The interval at which the subject is asked whether the run has settled, once faults are over.
const PROBE: Time = Time::millis(50);

impl<S: Subject> World<S> {
    pub(super) fn begin(&mut self, fault: usize) -> Step {
        let injected = &self.faults[fault];
        self.journal
            .note(self.now, || format!("--- begins {injected}"));
        self.counts.add_fault(injected.fault.kind());
        self.active.push(fault);
        match injected.fault {
            Fault::Crash(node, kept) => {
                self.nodes[node].down += 1;
                return self.crash(node, kept);
            }
            Fault::LostDisk(node) => {
                self.nodes[node].down += 1;
                return match self.damages {
                    Damage::None => self.lose_disk(node),
                    Damage::Asked | Damage::Tried => self.damage(node),
                };
            }
            Fault::Pause(node) => self.nodes[node].paused = Some(fault),
            Fault::Drift(node, rate) => self.nodes[node].rate = rate,
            Fault::Jump(node, ERRATIC) if self.driver.tempo.is_some() => {
                self.nodes[node].clock.is_on = self.subject.clocks_jump();
            }
            Fault::Jump(node, by) if self.subject.clocks_jump() => {
                if let Some(up) = &mut self.nodes[node].up {
                    up.turn.timers.shift(|Moment(due)| match by {
                        0.. => Moment(due - Time(by.unsigned_abs())),
                        _ => Moment(due + Time(by.unsigned_abs())),
                    });
                    self.schedule_wake(node);
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn end(&mut self, fault: usize) -> Step {
        let Some(place) = self.active.iter().position(|active| *active == fault) else {
            return Ok(());
        };
        self.active.remove(place);
        let injected = &self.faults[fault];
        self.journal
            .note(self.now, || format!("--- ends #{}", injected.number));
        match injected.fault {
            Fault::Crash(node, _) | Fault::LostDisk(node) => self.rise(node)?,
            Fault::SyncError(node) if self.failed[fault] => self.rise(node)?,
            Fault::Pause(node) if self.nodes[node].paused == Some(fault) => {
                self.nodes[node].paused = None;
                self.schedule_turn(node);
            }
            Fault::Drift(node, _) => self.nodes[node].rate = 1000,
            Fault::Jump(node, ERRATIC) => self.nodes[node].clock.is_on = false,
            Fault::Replay => {
                for delivery in std::mem::take(&mut self.kept) {
                    self.counts.replayed += 1;
                    self.queue.push(self.now + Time(1), What::Deliver(delivery));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the erratic clock of `node` jump at the end of a turn.
    pub(super) fn jump_erratically(&mut self, node: usize, timeouts: Timeouts) {
        let state = &mut self.nodes[node];
        if let (Some(tempo), Some(up)) = (self.driver.tempo, &mut state.up)
            && let Some(Moment(earliest)) = up.turn.timers.earliest()
            && let Some(deadline) =
                (state.clock).jump(tempo, self.now, earliest, timeouts, &mut self.random.timers)
        {
            let timers = &mut up.turn.timers;
            timers.shift(|Moment(due)| Moment(due - earliest + deadline));
        }
    }

    /// One reason less to be down.
    fn rise(&mut self, node: usize) -> Step {
        let state = &mut self.nodes[node];
        state.down = state.down.saturating_sub(1);
        if state.down == 0 && state.up.is_none() && self.calm.is_none() {
            return self.start(node);
        }
        Ok(())
    }

    /// Faults are over. A core of nodes is up from now on; the others stay down for ever.
    pub(super) fn heal(&mut self) -> Step {
        self.calm = Some(self.now);
        let drawn = self.subject.core(&mut self.random.core);
        let is_inside = |node: &usize| drawn.contains(node) || !self.subject.may_crash(*node);
        let core = Vec::from_iter((0..self.nodes.len()).filter(is_inside));
        let outside = (0..self.nodes.len()).filter(|node| !core.contains(node));
        self.stayed_down = outside.map(|node| self.nodes[node].id).collect();
        let names: Vec<_> = core.iter().map(|node| self.nodes[*node].id).collect();
        self.journal
            .note(self.now, || format!("--- calm, with {names:?}"));
        for fault in std::mem::take(&mut self.active) {
            self.active = vec![fault];
            self.end(fault)?;
        }
        self.active.clear();
        for node in 0..self.nodes.len() {
            let (inside, up) = (core.contains(&node), self.nodes[node].up.is_some());
            match (inside, up) {
                (true, false) => self.start(node)?,
                (false, true) => self.crash(node, 50)?,
                _ => {}
            }
        }
        self.subject.calm(self.now);
        self.queue.push(self.now + PROBE, What::Probe);
        Ok(())
    }

    /// Whether nothing but a timer or a sync can cause another step.
    fn is_at_rest(&self) -> bool {
        let is_due = |up: &Up<S::Machine>| up.turn_at.is_some() || up.has_work();
        let mut running = self.nodes.iter().filter_map(|node| node.up.as_ref());
        !running.any(is_due) && !self.queue.has_traffic()
    }

    /// The time after the end of faults within which the run must settle. It is longer if a fault still has an effect then.
    fn time_to_settle(&self) -> Time {
        let timeout = self.subject.liveness_timeout() + self.subject.time_of_its_own();
        let delay = self.delayed_until - self.calm.unwrap_or_default();
        // An ordinary run ignores short delays, so that a failing seed ends at the same step in every release.
        if self.driver.tempo.is_none() && delay.0 < timeout.0 / 10 {
            return timeout;
        }
        let backoff = self.nodes.iter().map(|node| node.clock.backoff()).max();
        timeout + delay + backoff.unwrap_or_default()
    }

    /// Ends a run that has settled, unless the subject extends it.
    fn end_or_extend(&mut self) -> Step {
        self.done = self.now < self.delayed_until
            || !self.subject.extends_calm(View(&self.nodes), self.now)?;
        if !self.done {
            self.queue.push(self.now + PROBE, What::Probe);
        }
        Ok(())
    }

    pub(super) fn probe(&mut self) -> Step {
        if self.has_settled {
            return self.end_or_extend();
        }
        let since = self.now - self.calm.unwrap_or_default();
        if self.is_at_rest() {
            self.subject.without_traffic();
            if self.requests_missing == 0 {
                self.subject.at_rest(&self.counts)?;
            }
        }
        match self.subject.settled(View(&self.nodes)) {
            Ok(()) => {
                self.has_settled = true;
                self.counts.settled = since;
                self.end_or_extend()
            }
            // A repair may lose what only this node had, and the subject has promised no progress for that case.
            Err(_) if self.has_tried_repair() && since > self.subject.liveness_timeout() => {
                self.done = true;
                Ok(())
            }
            Err(missing) if since > self.time_to_settle() => {
                let down = self.stayed_down.iter();
                let down = down.filter(|_| self.subject.nodes_staying_down() > 0);
                let down = String::from_iter(
                    down.map(|node| format!("; {node} stays down (`staying_down`)")),
                );
                let reason = format!(
                    "{since:?} after the last fault: {missing}{down}; if the protocol may take longer, raise `liveness_timeout`"
                );
                Err(Violation::new(PROGRESS, reason))
            }
            Err(_) => {
                self.queue.push(self.now + PROBE, What::Probe);
                Ok(())
            }
        }
    }
}
