//! The simulations of the built-in protocols, which have mappings of their own.

use super::SimulatedLink;
use crate::{Evidence, Finding};
use quorate_model::Verdict;
use quorate_proof::Rules;
use quorate_simulator::{Campaign, Plan, RunReport};

const EVERY_ACTION: &str = "runs take every action of the proved rules";

/// A run costs more than a plain one, and finds a wrong step without waiting for its consequences. So there is one for
/// this many plain runs.
const PLAIN_RUNS: u64 = 20;
/// The number of runs that is needed to take every action.
const RUNS_MIN: u64 = 24;

/// A simulation that checks `property` by evaluating `rules`. Its coverage counts the steps of each action.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct LinkedSimulation {
    /// The simulation's name on the command line.
    pub name: &'static str,
    /// One line on the runs.
    pub about: &'static str,
    /// The property that is violated if the rules refuse a step.
    pub property: &'static str,
    /// Returns the rules.
    pub rules: fn() -> Rules,
    /// Executes one run.
    pub run: fn(&Plan) -> RunReport,
}

impl LinkedSimulation {
    pub(crate) fn link(self) -> SimulatedLink {
        SimulatedLink {
            property: self.property,
            runs: |plain_runs| (plain_runs / PLAIN_RUNS).max(RUNS_MIN),
            findings: Box::new(move |campaign| vec![self.coverage(campaign)]),
        }
    }

    /// Whether the runs have taken every action. An action that the code never takes suggests a wrong mapping.
    fn coverage(&self, campaign: &Campaign) -> Finding {
        let is_missing = |action: &&str| campaign.coverage.get(*action).is_none_or(|n| *n == 0);
        let missing = Vec::from_iter((self.rules)().actions().filter(is_missing));
        let verdict = match (missing.is_empty(), campaign.failures.is_empty()) {
            (true, _) => Verdict::Found,
            (false, true) => Verdict::NotFound,
            (false, false) => Verdict::Undecided,
        };
        let text = || Evidence::Text(format!("no run took: {}\n", missing.join(", ")));
        Finding {
            property: EVERY_ACTION.to_owned(),
            verdict,
            length: None,
            evidence: (verdict == Verdict::NotFound).then(text),
        }
    }
}
