//! An entry in the table of protocols.

use crate::liveness::LivenessTask;
use crate::safety::SafetyTask;
use crate::simulation::SimulationTask;
use crate::{Checks, Task};
use quorate_model::{Configuration, LivenessCheck, Scope};
#[cfg(feature = "refinement")]
use quorate_refinement::Compared;
use quorate_simulator::Simulated;

/// No comparison exists without the feature `refinement`.
#[cfg(not(feature = "refinement"))]
type Compared = std::convert::Infallible;

/// A protocol with all its checks: one entry of a table that every engine, command and report reads.
pub struct Entry {
    /// The protocol's name on the command line.
    pub name: &'static str,
    /// The protocol's promise to users, in one line.
    pub promise: &'static str,
    /// The configuration that the explorer shows first; if there is none of this name, one with clients.
    pub tour: &'static str,
    /// The configurations in a scope, in the order in which they are checked.
    pub configurations: fn(Scope) -> Vec<Box<dyn Configuration>>,
    /// The configurations whose liveness is decided, by [`LivenessCheck::check_liveness`].
    pub liveness: fn(Scope) -> Vec<Box<dyn LivenessCheck>>,
    /// The protocol's simulation, and its mutants.
    pub simulations: &'static [Simulated],
    /// The comparison with the protocol's specification. It is slow to build, so it needs the feature `refinement`.
    pub refinement: Option<&'static Compared>,
}

impl Entry {
    /// The protocol's checks in a scope, filtered by `wanted`.
    ///
    /// A configuration also declares the properties that the other engine decides. If the scope `deep` has no task for one
    /// of them, it gets a configuration with that property from a smaller scope.
    ///
    /// A simulation that is no mutant replaces a quarter of its [runs](crate::Settings::runs) by half as many
    /// [aimed runs](quorate_simulator#aimed-runs), which take longer.
    pub fn checks(&self, scope: Scope, wanted: impl Fn(&dyn Task) -> bool) -> Checks {
        // These simulations are long, and a scope says how many runs they have.
        let mut checks = Checks::new(self.name).promise(self.promise).step_budget(0);
        if !self.tour.is_empty() {
            checks = checks.tour(self.tour);
        }
        checks = self.add_searches(checks, scope, |_, _| true);
        if scope == Scope::Deep {
            for smaller in [Scope::Quick, Scope::Ci] {
                checks = self.add_searches(checks, smaller, |checks, task| {
                    checks.assignments.is_needed(task)
                });
            }
        }
        for simulated in self.simulations {
            checks = checks.task(SimulationTask::named(simulated));
        }
        checks.only(wanted)
    }

    fn add_searches(
        &self,
        mut checks: Checks,
        scope: Scope,
        is_added: fn(&Checks, &dyn Task) -> bool,
    ) -> Checks {
        for task in (self.configurations)(scope)
            .into_iter()
            .map(|one| SafetyTask(one.into_check()))
        {
            if is_added(&checks, &task) {
                checks = checks.task(task);
            }
        }
        for task in (self.liveness)(scope).into_iter().map(LivenessTask::new) {
            if is_added(&checks, &task) {
                checks = checks.task(task);
            }
        }
        checks
    }
}
