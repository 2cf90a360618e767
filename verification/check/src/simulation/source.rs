//! The runs of a subject that the user's function draws, without the subject's type.

use super::timing::Timing;
use quorate_machine::Machine;
use quorate_model::RunModel;
use quorate_simulator::{Encoding, Goal, Plan, Random, RunReport, Subject, run_subject};
use std::any::Any;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

/// A source of runs.
pub(super) trait Source: Send + Sync {
    fn run(&self, plan: &Plan) -> RunReport;
    /// Uses `encoding` in all later runs, if it is the [`Encoding`] of the subject's machine.
    fn encode(&self, encoding: &dyn Any);
    /// The goals of all runs so far. Each is reached if some run has reached it.
    fn goals(&self) -> Vec<Goal>;
    fn model(&self, plan: &Plan) -> Option<RunModel>;
    /// `None` if clocks may jump in the run of `plan`.
    fn timing(&self, plan: &Plan) -> Option<Timing>;
}

pub(super) struct Drawn<F, M: Machine> {
    make: Arc<F>,
    encoding: OnceLock<Encoding<M>>,
    goals: Mutex<Vec<Goal>>,
}

impl<F, M: Machine> Drawn<F, M> {
    pub(super) fn new(make: F) -> Self {
        Drawn {
            make: Arc::new(make),
            encoding: OnceLock::new(),
            goals: Mutex::default(),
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
        let subject = (self.make)(&mut plan.subject_stream());
        let (report, subject) = run_subject(plan, subject, self.encoding.get().copied());
        merge(&self.goals, subject.goals());
        report
    }

    fn encode(&self, encoding: &dyn Any) {
        if let Some(encoding) = encoding.downcast_ref() {
            self.encoding.get_or_init(|| *encoding);
        }
    }

    fn goals(&self) -> Vec<Goal> {
        let goals = self.goals.lock();
        goals.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn model(&self, plan: &Plan) -> Option<RunModel> {
        let (make, stream) = (Arc::clone(&self.make), plan.subject_stream());
        S::model(Arc::new(move || make(&mut stream.clone())), plan)
    }

    fn timing(&self, plan: &Plan) -> Option<Timing> {
        let subject = (self.make)(&mut plan.subject_stream());
        Timing::of(&subject, &|| self.run(plan).faults)
    }
}

fn merge(all: &Mutex<Vec<Goal>>, goals: Vec<Goal>) {
    let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
    for goal in goals {
        let is_same = |one: &&mut Goal| (&one.property, one.kind) == (&goal.property, goal.kind);
        match all.iter_mut().find(is_same) {
            Some(known) => known.is_reached |= goal.is_reached,
            None => all.push(goal),
        }
    }
}
