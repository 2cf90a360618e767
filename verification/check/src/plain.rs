//! The checks of a plain stateright `Model`.

use crate::safety::{options, told};
use crate::{CheckError, Checks, Engine, Run, Settings, Task};
use quorate_model::{Bound, Counterexample, Declared, LivenessCheck, ModelScenario, PlainCheck};
use quorate_model::{Explorable, Replay, ReplayMismatch, SharedModel, Tuning};

impl Checks {
    /// Adds a stateright `Model` of any kind: every state, and every fair behaviour if it has liveness properties. There is
    /// no simulation, because such a model has no time.
    pub fn model<M: SharedModel>(self, scenario: ModelScenario<M>) -> Self {
        let checks = self.task(PlainTask(scenario.for_safety()));
        match scenario.declared().liveness.is_empty() {
            true => checks,
            false => checks.liveness(scenario),
        }
    }
}

struct PlainTask(Box<dyn PlainCheck>);

impl Task for PlainTask {
    fn engine(&self) -> Engine {
        Engine::Safety
    }

    fn part(&self) -> &str {
        self.0.title()
    }

    fn within(&self) -> Vec<Bound> {
        self.0.limits()
    }

    fn declared(&self) -> Declared {
        self.0.declared()
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        self.0.change_bound(name, limit)
    }

    fn plain_explorable(self: Box<Self>) -> Option<Explorable> {
        self.0.safety_explorable()
    }

    fn replay(
        self: Box<Self>,
        counterexample: &Counterexample,
    ) -> Option<Result<Replay, ReplayMismatch>> {
        let is_own = self.0.title() == counterexample.configuration;
        is_own.then(|| self.0.replay_safety(counterexample))
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let tuning = Tuning::default();
        let options = options(settings, &tuning, told);
        self.0.check_safety(options, &tuning).map(Run::from)
    }
}
