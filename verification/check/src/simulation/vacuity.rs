//! The rules against vacuous passes, for the properties that no search decides.

use crate::{Engine, Evidence, Finding, Task};
use quorate_model::Verdict;
use quorate_simulator::{Goal, GoalKind};
use std::collections::HashSet;

/// The reason why runs without a step decide nothing.
pub(super) const NO_STEPS: &str =
    "no machine has taken a step in any run; add a client, or arm a timer in `start`";

/// The configurations and the properties of a protocol's searches.
#[derive(Clone, Default)]
pub struct Searched {
    parts: HashSet<String>,
    properties: HashSet<(Engine, String)>,
}

impl Searched {
    pub(crate) fn add(&mut self, task: &dyn Task) {
        let (engine, declared) = (task.engine(), task.declared());
        let names = match engine {
            Engine::Safety => declared.safety,
            Engine::Liveness => declared.liveness,
            Engine::Simulation | Engine::SeededBugs => return,
        };
        self.parts.insert(task.part().to_owned());
        self.properties
            .extend(names.into_iter().map(|name| (engine, name)));
    }

    pub(super) fn has_configuration(&self, part: &str) -> bool {
        self.parts.contains(part)
    }

    pub(super) fn decides(&self, goal: &Goal) -> bool {
        let engine = match goal.kind {
            GoalKind::Cause => Engine::Liveness,
            GoalKind::Example | GoalKind::Premise | GoalKind::Rest => Engine::Safety,
        };
        self.properties.contains(&(engine, goal.property.clone()))
    }
}

/// The result for a goal after runs without a failure. An invariant or a promise whose goal is reached needs none,
/// because the simulation's own property covers it.
pub(super) fn finding(goal: Goal) -> Option<Finding> {
    let (verdict, reason) = match (goal.kind, goal.is_reached) {
        (GoalKind::Example, true) => (Verdict::Found, None),
        (GoalKind::Rest, true) => (Verdict::Holds, None),
        (GoalKind::Premise | GoalKind::Cause, true) => return None,
        (GoalKind::Example, false) => (
            Verdict::NotFound,
            Some("no simulated run has such a state\n"),
        ),
        (GoalKind::Premise | GoalKind::Cause, false) => (
            Verdict::Undecided,
            Some("the premise holds in no state of any simulated run"),
        ),
        (GoalKind::Rest, false) => (
            Verdict::Undecided,
            Some("no simulated run has come to rest with no more faults than the model allows"),
        ),
    };
    Some(Finding {
        property: goal.property,
        verdict,
        length: None,
        evidence: reason.map(|reason| Evidence::Text(reason.to_owned())),
    })
}

/// The warning of `simulate` about a goal, unless some run has reached it.
pub(super) fn unreached(goal: &Goal) -> Option<String> {
    let name = &goal.property;
    (!goal.is_reached).then(|| match goal.kind {
        GoalKind::Example => format!("the state of `{name}`"),
        GoalKind::Premise | GoalKind::Cause => {
            format!("the premise of `{name}`, so the property was not tested")
        }
        GoalKind::Rest => format!("a state of rest, so `{name}` was not tested"),
    })
}
