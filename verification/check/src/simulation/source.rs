//! The runs of a subject that the user's function draws, without the subject's type.

use super::timing::Timing;
use quorate_machine::Machine;
use quorate_model::RunModel;
use quorate_simulator::fault::OmittedFault;
use quorate_simulator::{
    Durations, Encoding, Goal, Plan, Random, RunReport, Subject, TimerOrder, run_measured,
};
use std::any::Any;
use std::sync::{Mutex, OnceLock, PoisonError};

/// A source of runs.
pub(super) trait Source: Send + Sync {
    fn run(&self, plan: &Plan) -> RunReport;
    /// Uses `encoding` in all later runs, if it is the [`Encoding`] of the subject's machine.
    fn encode(&self, encoding: &dyn Any);
    /// The goals and durations of all runs so far.
    fn reached(&self) -> Reached;
    fn model(&self, plan: &Plan) -> Option<RunModel>;
    /// `None` if clocks may jump in the run of `plan`.
    fn timing(&self, plan: &Plan) -> Option<Timing>;
}

/// The goals, durations and order of timers of one run, or of several runs combined.
#[derive(Clone, Default)]
pub(super) struct Reached {
    /// Each is reached if some run has reached it.
    pub(super) goals: Vec<Goal>,
    pub(super) durations: Durations,
    pub(super) order: TimerOrder,
    pub(super) omitted_faults: Vec<OmittedFault>,
}

pub(super) struct Drawn<F, M: Machine> {
    make: F,
    encoding: OnceLock<Encoding<M>>,
    reached: Mutex<Reached>,
}

impl<F, M: Machine> Drawn<F, M> {
    pub(super) fn new(make: F) -> Self {
        Drawn {
            make,
            encoding: OnceLock::new(),
            reached: Mutex::default(),
        }
    }
}

impl<M, S, F> Source for Drawn<F, M>
where
    M: Machine,
    S: Subject<Machine = M>,
    F: Fn(&mut Random) -> S + Send + Sync + 'static,
{
    fn run(&self, plan: &Plan) -> RunReport {
        let make = || (self.make)(&mut plan.subject_stream());
        let (encoding, mut durations) = (self.encoding.get().copied(), Durations::default());
        let (report, subject) = run_measured(plan, &make, encoding, &mut durations);
        let run = Reached {
            goals: subject.goals(),
            durations,
            order: subject.timer_order(),
            omitted_faults: subject.omitted_faults(),
        };
        merge(&self.reached, run);
        report
    }

    fn encode(&self, encoding: &dyn Any) {
        if let Some(encoding) = encoding.downcast_ref() {
            self.encoding.get_or_init(|| *encoding);
        }
    }

    fn reached(&self) -> Reached {
        let reached = self.reached.lock();
        reached.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn model(&self, plan: &Plan) -> Option<RunModel> {
        (self.make)(&mut plan.subject_stream()).model()
    }

    fn timing(&self, plan: &Plan) -> Option<Timing> {
        let subject = (self.make)(&mut plan.subject_stream());
        Timing::of(&subject, &|| self.run(plan).faults)
    }
}

fn merge(all: &Mutex<Reached>, run: Reached) {
    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
    for goal in run.goals {
        let is_same = |one: &&mut Goal| (&one.property, one.kind) == (&goal.property, goal.kind);
        match all.goals.iter_mut().find(is_same) {
            Some(known) => known.is_reached |= goal.is_reached,
            None => all.goals.push(goal),
        }
    }
    all.durations.add(run.durations);
    add_missing(&mut all.order.omitted, run.order.omitted);
    add_missing(&mut all.omitted_faults, run.omitted_faults);
    all.order.has_own_rule |= run.order.has_own_rule;
}

fn add_missing<T: PartialEq>(all: &mut Vec<T>, items: Vec<T>) {
    for item in items {
        if !all.contains(&item) {
            all.push(item);
        }
    }
}
