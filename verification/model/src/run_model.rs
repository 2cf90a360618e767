//! The model of a simulated run, in which a failure of that run is shortened, replayed and explored.
//!
//! A run has hundreds of steps that its failure does not need. The model can take the same steps without the bounds of a
//! search, so any of them can be left out. The result is an ordinary [`Counterexample`]. Its steps have no times, unless
//! the model has [`Clocks`].

mod clocks;
mod reduce;
mod unchanged;
mod walk;

pub use self::clocks::Clocks;

use self::walk::{ADDED_TIMEOUTS_MAX, Walk, Walker};
use crate::report::counterexample::time_text;
use crate::search::replay::Syncs;
use crate::system::any::AnyProtocol;
use crate::system::record::PathStep;
use crate::text::line;
use crate::{Counterexample, Expectation, Explorable, NO_FAILURE, Property, Protocol, Replay};
use crate::{State, System, Trace, TraceStep};
use std::sync::Arc;

/// The name that the simulator has for the part of [`NO_FAILURE`] about panics.
pub const NO_PANIC: &str = "no step panics";

/// The end of the text of a prevented step, if its replay has added `ADDED_TIMEOUTS_MAX` timeouts.
#[doc(hidden)]
pub const TIMEOUT_LIMIT: &str = "\nThe replay has reached its limit of 10 000 timeouts that the file lacks, and has tried no step after them.";

/// The nodes, clients and invariants of one simulated run.
pub struct RunModel {
    protocol: Arc<AnyProtocol>,
    clocks: Option<Clocks>,
}

impl RunModel {
    /// The model of a run of `protocol`. Its bounds do not apply.
    pub fn new<P: Protocol>(protocol: P) -> Self {
        RunModel {
            protocol: AnyProtocol::undamaged(Arc::new(protocol)),
            clocks: None,
        }
    }

    /// The same model, in which steps keep their times and timers follow `clocks`. Steps without times ignore them.
    pub fn with_clocks(&self, clocks: Clocks) -> Self {
        RunModel {
            protocol: Arc::clone(&self.protocol),
            clocks: Some(clocks),
        }
    }

    /// A short path to a violation of the invariant `violates`, made of `steps`. Their requests are labelled with the
    /// debug output of the command, and each sync covers one step, or as many of its records as it lists as durable.
    /// `None` if the model does not fail after these steps.
    pub fn shorten(&self, violates: &str, steps: &[TraceStep]) -> Option<Trace> {
        Some(self.try_shortening(violates, steps, None)?.0)
    }

    /// [`RunModel::shorten`] whose attempts take at most `effort` steps together, if that is given. Also returns whether the
    /// effort was used up, in which case the path can have needless steps.
    #[doc(hidden)]
    pub fn try_shortening(
        &self,
        violates: &str,
        steps: &[TraceStep],
        effort: Option<usize>,
    ) -> Option<(Trace, bool)> {
        let effort = effort.unwrap_or(reduce::STEPS_MAX);
        let goal = self.goal(violates)?;
        let has_times = steps.iter().all(|step| step.at.is_some());
        let mut walker = Walker::new(&goal, self.clocks.as_ref().filter(|_| has_times));
        let walk = walker.follow(steps, false);
        let walk = walk.or_else(|| walker.follow(steps, true))?;
        let walk = reduce::reduce(&mut walker, walk, effort);
        let trace = goal.trace(&walk.path(), walker.times(&walk));
        Some((trace, walker.steps_taken >= effort))
    }

    /// Takes those steps of `counterexample` that are still possible; `None` if they violate its invariant no longer.
    pub fn replay(&self, counterexample: &Counterexample) -> Option<Trace> {
        let replay = self.judge(counterexample)?;
        let is_own = replay.violated_instead().is_none();
        match replay {
            Replay::Violated(trace) if is_own => Some(trace),
            _ => None,
        }
    }

    /// Takes those steps of `counterexample` that are still possible, and evaluates every invariant after each.
    pub fn judge(&self, counterexample: &Counterexample) -> Option<Replay> {
        let goal = self.goal(&counterexample.violates)?;
        let (steps, clocks) = match self.clocks.as_ref().zip(counterexample.timed_steps()) {
            Some((clocks, steps)) => (steps, Some(clocks)),
            None => {
                let steps = counterexample.untimed_steps().into_iter();
                (Vec::from_iter(steps.map(|step| (0, step))), None)
            }
        };
        let mut walker = Walker::new(&goal, clocks);
        let (walk, prevented) = walker.replay(&steps, Syncs::OneBatch);
        let violation = |walk: &Walk, walker: &Walker<'_>| {
            let trace = || goal.trace(&walk.path(), walker.times(walk));
            walk.is_violated().then(trace)
        };
        let own = violation(&walk, &walker).or_else(|| {
            let (whole, _) = walker.replay(&steps, Syncs::WholeStep);
            violation(&whole, &walker)
        });
        if let Some(trace) = own {
            return Some(Replay::Violated(trace));
        }
        let other = goal.other_violation(&walk, walker.times(&walk));
        let is_cut = walk.steps.len() >= steps.len() + ADDED_TIMEOUTS_MAX;
        let limit = if is_cut { TIMEOUT_LIMIT } else { "" };
        Some(match other {
            Some((name, trace)) => Replay::violation(counterexample, name, trace),
            None => Replay::Passed {
                taken: prevented.unwrap_or(steps.len()),
                prevented: prevented.map(|index| steps[index].1.to_owned() + limit),
                states: walk.steps.len() + 1,
            },
        })
    }

    /// The model as a configuration of the explorer.
    pub fn explorable(&self, title: &str) -> Explorable {
        Explorable::of(&self.protocol).simulated(title)
    }

    fn goal(&self, violates: &str) -> Option<Goal> {
        let system = System::new(Arc::clone(&self.protocol));
        let listed = system.listed();
        let slot = |wanted: &str| {
            let mut listed = listed.iter();
            listed
                .position(|(name, kind)| line(name) == line(wanted) && *kind == Expectation::Always)
        };
        let (slot, failure) = match (slot(violates), violates) {
            (Some(slot), _) => (slot, None),
            (None, NO_PANIC) => (slot(NO_FAILURE)?, Some(PANICKED.to_owned())),
            (None, refusal) => (slot(NO_FAILURE)?, Some(format!(": {refusal}"))),
        };
        Some(Goal {
            system,
            slot,
            failure,
        })
    }
}

/// The part of the reason of [`NO_FAILURE`] that tells a panic from other failures.
const PANICKED: &str = ": panicked: ";

/// The invariant that a path must violate.
struct Goal {
    system: System<AnyProtocol>,
    slot: usize,
    /// A part of the reason, if the invariant is [`NO_FAILURE`], which covers several properties of the simulator.
    failure: Option<String>,
}

impl Goal {
    fn property(&self) -> &Property<AnyProtocol> {
        &self.system.slots[self.slot].property
    }

    fn is_violated(&self, state: &State<AnyProtocol>) -> bool {
        let property = self.property();
        let reason = || self.system.reason(property.name, state);
        let is_same = |part: &String| reason().is_some_and(|why| why.contains(part));
        !property.holds(state, self.system.protocol()) && self.failure.as_ref().is_none_or(is_same)
    }

    /// The first violation of any invariant on `walk`, with the invariant's name.
    fn other_violation(&self, walk: &Walk, times: Vec<u64>) -> Option<(&'static str, Trace)> {
        let properties = self.system.slots.iter().map(|slot| &slot.property);
        // The simulator evaluates a property of the network, such as the absence of deadlocks, only in some of its runs.
        let invariants =
            properties.filter(|one| one.expectation == Expectation::Always && !one.needs_network());
        let mut path = walk.path();
        let (last, property) = path.iter().enumerate().find_map(|(index, (state, _))| {
            let is_broken = |one: &&Property<_>| !one.holds(state, self.system.protocol());
            Some((index, invariants.clone().find(is_broken)?))
        })?;
        path.truncate(last + 1);
        path[last].1 = None;
        Some((property.name, self.trace_of(property, &path, times)))
    }

    fn trace(&self, path: &[PathStep<AnyProtocol>], times: Vec<u64>) -> Trace {
        self.trace_of(self.property(), path, times)
    }

    /// The trace of a path that violates `property`. `times` has the time of each action, or is empty.
    fn trace_of(
        &self,
        property: &Property<AnyProtocol>,
        path: &[PathStep<AnyProtocol>],
        times: Vec<u64>,
    ) -> Trace {
        let protocol = self.system.protocol();
        let mut trace = Trace::new(protocol, path);
        trace.reason = path
            .last()
            .and_then(|(last, _)| self.system.reason(property.name, last));
        for (step, at) in trace.steps.iter_mut().zip(times) {
            step.at = Some(time_text(at));
        }
        unchanged::mark(&mut trace, path, property, protocol);
        trace
    }
}
