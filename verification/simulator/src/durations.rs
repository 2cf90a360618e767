//! The timers of runs and their lengths, from which a check learns whether the runs are long enough to test them.

use crate::Time;
use quorate_machine::{Effects, Event, Machine, NodeId, TimerEffect};
use quorate_model::liveness::Class;
use std::collections::{BTreeMap, HashMap};

/// The statements of a subject's model about the order of its timers.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TimerOrder {
    /// The kinds of step that the model excludes on purpose, such as `timer Retry`.
    pub omitted: Vec<&'static str>,
    /// Whether the model may hold timers back by a rule of its own.
    pub has_own_rule: bool,
}

/// The lengths of the timers, faults and requests of one run, or of several runs combined.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Durations {
    /// Each kind of timer that a node has armed.
    pub timers: BTreeMap<Class, TimerUse>,
    /// The time at which the faults have ended.
    pub faults_end: Time,
    /// The time of the latest request that a client made before that.
    pub latest_request: Option<Time>,
    /// Whether clocks could jump in some run.
    pub has_jumps: bool,
    /// Whether some run had a bound on the drift.
    pub is_drift_stated: bool,
}

/// The use of a timer, or of all timers of a kind.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct TimerUse {
    /// The longest time for which it was armed, on a clock without drift.
    pub longest: Time,
    /// Whether it has fired before the faults ended.
    pub has_fired: bool,
    /// Whether its timeout has armed it again.
    pub is_periodic: bool,
}

impl Durations {
    /// Adds another run.
    pub fn add(&mut self, other: Durations) {
        for (class, timer) in other.timers {
            self.timers.entry(class).or_default().add(timer);
        }
        self.faults_end = self.faults_end.max(other.faults_end);
        self.latest_request = self.latest_request.max(other.latest_request);
        self.has_jumps |= other.has_jumps;
        self.is_drift_stated |= other.is_drift_stated;
    }
}

impl TimerUse {
    /// Adds another timer of the same kind.
    pub fn add(&mut self, other: TimerUse) {
        self.longest = self.longest.max(other.longest);
        self.has_fired |= other.has_fired;
        self.is_periodic |= other.is_periodic;
    }
}

/// Records the [`Durations`] of one run.
pub(crate) struct TimerLog<M: Machine> {
    timers: HashMap<(NodeId, M::Timer), TimerUse>,
    /// The timer whose timeout is being stepped.
    firing: Option<M::Timer>,
    durations: Durations,
}

impl<M: Machine> TimerLog<M> {
    pub(crate) fn new(faults_end: Time, has_jumps: bool, is_drift_stated: bool) -> Self {
        TimerLog {
            timers: HashMap::new(),
            firing: None,
            durations: Durations {
                faults_end,
                has_jumps,
                is_drift_stated,
                ..Durations::default()
            },
        }
    }

    /// Called before `node` steps `event`.
    pub(crate) fn begin_step(&mut self, node: NodeId, event: &Event<M>, now: Time) {
        if let Event::Timeout(timer) = event {
            self.firing = Some(*timer);
            let has_faults = now <= self.durations.faults_end;
            self.timers.entry((node, *timer)).or_default().has_fired |= has_faults;
        }
    }

    pub(crate) fn end_step(&mut self) {
        self.firing = None;
    }

    /// Called when a client makes a request. A paused node steps it much later, which says nothing about the other runs.
    pub(crate) fn request(&mut self, now: Time) {
        if now <= self.durations.faults_end {
            self.durations.latest_request = Some(now);
        }
    }

    pub(crate) fn arm(&mut self, node: NodeId, timer: M::Timer, longest: Time) {
        self.timers.entry((node, timer)).or_default().add(TimerUse {
            longest,
            has_fired: false,
            is_periodic: self.firing == Some(timer),
        });
    }

    /// Finds out whether an armed timer that has never fired is periodic. This steps `machine`, so the run must be over.
    /// Clocks that jump let every timer fire in some run.
    pub(crate) fn probe(
        &mut self,
        node: NodeId,
        timer: M::Timer,
        machine: &mut M,
        config: &M::Config,
    ) {
        let known = self.timers.entry((node, timer)).or_default();
        if !known.has_fired && !self.durations.has_jumps {
            let mut fx = Effects::new();
            // No run has this timeout, so a panic is no failure.
            crate::quietly(|| machine.step(config, Event::Timeout(timer), &mut fx));
            let is_rearmed =
                |it: &TimerEffect<_>| matches!(it, TimerEffect::Arm(armed, _) if *armed == timer);
            known.is_periodic |= fx.timers().iter().any(is_rearmed);
        }
    }

    pub(crate) fn finish(mut self) -> Durations {
        for ((node, timer), used) in self.timers {
            let class = Class::of_timer(node, &timer);
            self.durations.timers.entry(class).or_default().add(used);
        }
        self.durations
    }
}
