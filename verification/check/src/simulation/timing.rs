//! The times of a failure in a simulation whose clocks do not jump.
//!
//! The protocol of such a simulation may rely on the durations of its timers, so steps without times would describe runs
//! that cannot happen. The drifts and pauses of a run follow from its seed and not from the protocol, so a file needs only
//! the time of each step.

use quorate_model::{Clocks, Counterexample, Effect, RunModel, Trace, TraceStep, What};
use quorate_simulator::fault::{Fault, Injected, Kind};
use quorate_simulator::{Subject, Time};

/// The number of delayed messages that a trace points out.
const DELAYS_MAX: usize = 3;
/// The steps that may be replayed to find the faults that do not affect a trace. Those that are not tried stay listed.
const REPLAYED_STEPS_MAX: usize = 20_000;
const NEEDS_DRIFT: &str = "these steps do not fail at these times if all clocks have the same rate, so probably one timer \
                           overtakes another; if the protocol assumes less drift, use `drifting(percent)` or \
                           `without_faults([Kind::Drift])`";
const NEEDS_PAUSE: &str = "these steps need a pause, after which a node takes its events before the timers that are due; if \
                           the protocol assumes that no process pauses, use `without_faults([Kind::Pause])`";

/// The assumptions about time of a run in which no clock jumps.
pub(super) struct Timing {
    tick: Time,
    /// Whether a message may arrive very late or never.
    has_late_messages: bool,
    /// Whether a sync may take very long.
    has_late_syncs: bool,
    /// The drifts and pauses of the run.
    faults: Vec<Injected>,
}

impl Timing {
    /// `None` if the clocks of `subject` may jump. `faults` returns those of its run.
    pub(super) fn of(subject: &impl Subject, faults: &dyn Fn() -> Vec<Injected>) -> Option<Self> {
        let jumps = subject.clocks_jump() && subject.tolerates(Kind::Jump);
        let losses = [Kind::Loss, Kind::Clog, Kind::Partition, Kind::OneWay];
        (!jumps).then(|| Timing {
            tick: subject.tick(),
            has_late_messages: losses.into_iter().any(|kind| subject.tolerates(kind)),
            has_late_syncs: subject.tolerates(Kind::StalledDisk),
            faults: drifts_and_pauses(faults()),
        })
    }

    /// `model` with the clocks of the run.
    pub(super) fn applied_to(&self, model: &RunModel) -> RunModel {
        model.with_clocks(self.clocks(&self.faults))
    }

    fn clocks(&self, faults: &[Injected]) -> Clocks {
        let mut clocks = Clocks::new(self.tick.0);
        for injected in faults {
            let during = injected.from.0..injected.until.0;
            match injected.fault {
                Fault::Drift(node, rate) => clocks.drift(node, during, rate),
                Fault::Pause(node) => clocks.pause(node, during),
                _ => {}
            }
        }
        clocks
    }

    /// Whether the simulation is known to allow the steps of `trace`. The model can leave out any delivery and any sync,
    /// and a timeout can tell that from a short delay.
    pub(super) fn allows(&self, trace: &Trace) -> bool {
        let steps = || trace.steps.iter();
        let count = |kind: fn(&&Effect) -> bool| {
            let effects = steps().flat_map(|step| &step.effects);
            effects.filter(kind).count()
        };
        let are_delivered = trace.in_flight.is_empty()
            && !steps().any(|step| matches!(step.what, What::Lose { .. }));
        let are_synced = count(|effect| matches!(effect, Effect::Persisted(_)))
            <= count(|effect| matches!(effect, Effect::Durable(_)));
        !has_timeout(trace)
            || (steps().all(|step| step.at.is_some())
                && (self.has_late_messages || are_delivered)
                && (self.has_late_syncs || are_synced))
    }

    /// A line for each drift, pause and long delay in `trace`, which violates `property`, and advice on those that it needs.
    pub(super) fn causes(&self, model: &RunModel, property: &str, trace: &Trace) -> Vec<String> {
        let file = Counterexample::new("", property, trace);
        let replayed = |faults: &[Injected]| model.with_clocks(self.clocks(faults)).replay(&file);
        let end = trace.steps.last().and_then(time).unwrap_or_default();
        let mut faults = self.faults.clone();
        faults.retain(|one| one.from <= end);
        let with_all = replayed(&faults);
        let attempts = REPLAYED_STEPS_MAX / trace.steps.len().max(1);
        for index in (0..faults.len()).rev().take(attempts) {
            let removed = faults.remove(index);
            if replayed(&faults) != with_all {
                faults.insert(index, removed);
            }
        }
        let mut lines = Vec::from_iter(faults.iter().map(|fault| format!("fault {fault}")));
        lines.extend(self.delays(trace));
        let is_drift = |one: &Injected| one.fault.kind() == Kind::Drift;
        let (drifts, pauses): (Vec<_>, Vec<_>) = faults.into_iter().partition(is_drift);
        // Without its drift, the timer of a fast clock is not due at its time in the steps, whatever causes the failure.
        let fails_at = |rate: u64| {
            let mut clocks = self.clocks(&pauses);
            (0..trace.nodes.len()).for_each(|node| clocks.drift(node, 0..u64::MAX, rate));
            model.with_clocks(clocks).replay(&file).is_some()
        };
        let rates = drifts.iter().filter_map(|one| match one.fault {
            Fault::Drift(_, rate) => Some(rate),
            _ => None,
        });
        if let Some((fastest, slowest)) = rates.clone().min().zip(rates.max())
            && replayed(&pauses).is_none()
            && !fails_at(fastest)
            && !fails_at(slowest)
        {
            lines.push(NEEDS_DRIFT.to_owned());
        }
        if !pauses.is_empty() && replayed(&drifts).is_none() {
            lines.push(NEEDS_PAUSE.to_owned());
        }
        lines
    }

    /// The longest of the delays that exceed a tick. Steps are named by their times, because the text omits some.
    fn delays(&self, trace: &Trace) -> Vec<String> {
        let delay = |step: &TraceStep| {
            let What::Deliver { from, sent_in, .. } = &step.what else {
                return None;
            };
            let sent = match sent_in.checked_sub(1) {
                Some(index) => time(trace.steps.get(index)?)?,
                None => Time(0),
            };
            let (at, to) = (time(step)?, &step.node);
            let delay = at - sent;
            let line =
                format!("the message that {to} takes from {from} at {at} is delayed by {delay:?}");
            (delay > self.tick).then_some((delay, line))
        };
        let mut delays = Vec::from_iter(trace.steps.iter().filter_map(delay));
        delays.sort_by_key(|(delay, _)| std::cmp::Reverse(*delay));
        let longest = delays.into_iter().take(DELAYS_MAX);
        longest.map(|(_, line)| line).collect()
    }
}

pub(super) fn has_timeout(trace: &Trace) -> bool {
    let mut steps = trace.steps.iter();
    steps.any(|step| matches!(step.what, What::Timeout { .. }))
}

fn drifts_and_pauses(mut faults: Vec<Injected>) -> Vec<Injected> {
    faults.retain(|one| matches!(one.fault, Fault::Drift(..) | Fault::Pause(_)));
    faults
}

fn time(step: &TraceStep) -> Option<Time> {
    step.micros().map(Time)
}
