//! The rules against vacuous passes: what the runs of a simulation must have reached, given the searches beside it.
//!
//! A goal that no run has reached is left to a search with the same property, and the verdict says so. That is not enough
//! if the protocol relies on [durations](super::durations), which no search tests.

use super::SimulationTask;
use super::durations::Timers;
use super::source::{Reached, add_missing};
use crate::{Engine, Evidence, Finding, Task};
use quorate_model::note::Note;
use quorate_model::{Pattern, Verdict};
use quorate_simulator::{Campaign, Goal, GoalKind};
use std::collections::{HashMap, HashSet};

/// The reason why runs without a step decide nothing.
const NO_STEPS: &str =
    "no machine has taken a step in any run; add a client, or arm a timer in `start`";

/// The reason why a goal that a search has is undecided.
const NOT_SIMULATED: &str = "no simulated run has reached this, and the search ignores the durations on which the protocol relies\n\
                             add requests, or shorten all durations of the model in the same ratio";

/// The remedy for runs in which fewer nodes can crash than may stay down.
const MORE_CRASHES: &str = "lower that number, or remove `never_crashing`, `ordered_without_losses` or `without_faults([Kind::Crash])`";

/// The configurations and the properties of a protocol's searches.
#[derive(Clone, Default)]
pub struct Searched {
    parts: HashSet<String>,
    /// Each with whether some search has it without assuming an order of timers.
    properties: HashMap<(Engine, String), bool>,
    /// The orders that the searches assume.
    waits: Vec<(Pattern, Pattern)>,
    /// The number of simulations, without those of links.
    simulations: usize,
    /// Those of them that [`Checks::protocol`](crate::Checks::protocol) has added.
    short_simulations: usize,
}

impl Searched {
    pub(crate) fn add(&mut self, task: &dyn Task) {
        let (engine, declared) = (task.engine(), task.declared());
        self.simulations += usize::from(engine == Engine::Simulation && !task.is_linked());
        let mut names = match engine {
            Engine::Safety => declared.safety,
            Engine::Liveness => declared.liveness,
            Engine::Simulation | Engine::SeededBugs => return,
        };
        // A refuted design says nothing about a sound one whose property has the same name.
        names.retain(|name| !declared.must_fail.contains(name));
        self.parts.insert(task.part().to_owned());
        for name in names {
            *self.properties.entry((engine, name)).or_default() |= declared.timer_waits.is_empty();
        }
        add_missing(&mut self.waits, declared.timer_waits);
    }

    /// The note for a search that assumes an order of timers, if the protocol has no simulation.
    pub(crate) fn untested_order(&self, task: &dyn Task) -> Option<Note> {
        let is_untested = self.simulations == 0 && !task.declared().timer_waits.is_empty();
        is_untested.then_some(Note::OrderUntested)
    }

    /// `None` if no search has the property of `goal`, and otherwise whether one tries every order of timers.
    fn covers(&self, goal: &Goal) -> Option<bool> {
        let engine = match goal.kind {
            GoalKind::Cause => Engine::Liveness,
            GoalKind::Example | GoalKind::Premise | GoalKind::Rest => Engine::Safety,
        };
        let key = (engine, goal.property.clone());
        self.properties.get(&key).copied()
    }

    /// Notes that the latest simulation has only the short script of a search.
    pub(crate) fn add_short_simulation(&mut self) {
        self.short_simulations += 1;
    }

    /// Judges the runs of a simulation, none of which has failed. They are idle if no machine has taken a step.
    pub(super) fn judge(
        &self,
        task: &SimulationTask,
        reached: Reached,
        is_idle: bool,
    ) -> Judgement {
        let (durations, order) = (&reached.durations, &reached.order);
        let timers = Timers { durations, order };
        let mut invariants = reached
            .goals
            .iter()
            .filter(|it| it.kind == GoalKind::Premise);
        let is_all_searched = !reached.goals.is_empty()
            && !order.has_own_rule
            && invariants.all(|goal| self.covers(goal) == Some(true));
        let relies_on_drift =
            durations.is_drift_stated && order.waits.is_empty() && !is_all_searched;

        // A simulation with a search's script leaves the requests to those with a load, if there are any.
        let loads = self.simulations - self.short_simulations;
        let is_relieved = task.is_short && loads > 0;
        let is_only_test = loads == usize::from(!task.is_short);
        let is_timed = !is_relieved && (relies_on_drift || !order.waits.is_empty());
        let mut waits = order.waits.iter().chain(&self.waits);
        let untested = waits.find_map(|statement| timers.untested_order(statement, is_relieved));
        let is_order_armed = self
            .waits
            .iter()
            .any(|(waiting, _)| timers.has_armed(waiting));
        let untested = match self.waits.is_empty() {
            _ if is_relieved => untested,
            true if relies_on_drift => timers.untested_drift(),
            false if is_only_test && is_order_armed => {
                untested.or_else(|| timers.too_few_requests())
            }
            _ => untested,
        };
        let is_excused = !is_timed && self.parts.contains(&task.part);
        let mut judgement = Judgement {
            untested,
            is_idle: is_idle && !is_excused,
            ..Judgement::default()
        };

        let mut left = Vec::new();
        for goal in &reached.goals {
            match self.covers(goal) {
                None => judgement.findings.extend(finding(goal)),
                Some(_) if goal.is_reached => continue,
                // Runs with more faults than a search has are not judged at rest, whatever the durations.
                Some(is_untimed)
                    if is_relieved || (is_untimed && !is_timed) || goal.kind == GoalKind::Rest =>
                {
                    left.push(format!("`{}`", goal.property));
                    continue;
                }
                Some(_) => judgement.findings.push(Finding {
                    property: goal.property.clone(),
                    verdict: Verdict::Undecided,
                    length: None,
                    evidence: Some(Evidence::Text(NOT_SIMULATED.to_owned())),
                }),
            }
            judgement.unreached.extend(unreached(goal));
        }
        let properties = left.join(", ");
        let notes = [
            is_idle.then_some(Note::NoSteps),
            (is_only_test && !self.waits.is_empty() && !is_order_armed)
                .then_some(Note::OrderUntested),
            (!left.is_empty()).then_some(Note::LeftToSearch { properties }),
            timers.note(),
        ];
        judgement.notes.extend(notes.into_iter().flatten());
        judgement
    }
}

/// The goals and timers that the runs have not tested, although none of them has failed.
#[derive(Default)]
pub(super) struct Judgement {
    /// The reason why the runs do not test the durations of timers, or the nodes that stay down.
    untested: Option<String>,
    is_idle: bool,
    /// The results for the goals that are not left to a search.
    pub(super) findings: Vec<Finding>,
    /// A line for each of those goals that no run has reached.
    unreached: Vec<String>,
    pub(super) notes: Vec<Note>,
}

impl Judgement {
    /// Objects to runs that have tested progress or deadlocks, if fewer nodes can crash in them than may stay down.
    pub(super) fn require_crashes(&mut self, campaign: &Campaign) {
        // Of the goals, only a property of deadlocks can hold.
        let has_deadlocks = self
            .findings
            .iter()
            .any(|one| one.verdict == Verdict::Holds);
        let mut notes = campaign.assumptions().into_iter();
        if let Some(note) = notes.find(|note| matches!(note, Note::TooFewCrashes { .. }))
            && (has_deadlocks || !campaign.judged_liveness().is_empty())
        {
            self.untested = Some(format!("{note}\n{MORE_CRASHES}"));
        }
    }

    /// The reason why the simulation's own property is undecided, if it is.
    pub(super) fn objection(&self) -> Option<String> {
        let idle = || self.is_idle.then(|| NO_STEPS.to_owned());
        self.untested.clone().or_else(idle)
    }

    /// Whether further seeds could change a verdict.
    pub(super) fn is_incomplete(&self) -> bool {
        self.untested.is_some() || !self.unreached.is_empty()
    }

    /// The warnings of `simulate`.
    pub(super) fn warnings(mut self) -> Vec<String> {
        let untested = self.untested.as_ref().and_then(|text| text.lines().next());
        (self.unreached)
            .extend(untested.map(|text| format!("a test of the timers, because {text}")));
        self.unreached
    }
}

/// The result for a goal after runs without a failure. An invariant or a promise whose goal is reached needs none,
/// because the simulation's own property covers it.
fn finding(goal: &Goal) -> Option<Finding> {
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
        property: goal.property.clone(),
        verdict,
        length: None,
        evidence: reason.map(|reason| Evidence::Text(reason.to_owned())),
    })
}

/// The warning of `simulate` about a goal, unless some run has reached it.
fn unreached(goal: &Goal) -> Option<String> {
    let name = &goal.property;
    (!goal.is_reached).then(|| match goal.kind {
        GoalKind::Example => format!("the state of `{name}`"),
        GoalKind::Premise | GoalKind::Cause => {
            format!("the premise of `{name}`, so the property was not tested")
        }
        GoalKind::Rest => format!("a state of rest, so `{name}` was not tested"),
    })
}
