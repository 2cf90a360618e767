//! The rules against vacuous passes: what the runs of a simulation must have reached, given the searches beside it.
//!
//! A goal that no run has reached is left to a search with the same property, and the verdict says so. That is not enough
//! if the protocol relies on [durations](super::durations) for an invariant that no search has.

use super::SimulationTask;
use super::durations::Timers;
use super::source::Reached;
use crate::{Engine, Evidence, Finding, Task};
use quorate_model::Verdict;
use quorate_model::note::Note;
use quorate_simulator::fault::{Kind, OmittedFault};
use quorate_simulator::{Campaign, Goal, GoalKind};
use std::collections::HashSet;

/// The reason why runs without a step decide nothing.
const NO_STEPS: &str =
    "no machine has taken a step in any run; add a client, or arm a timer in `start`";

/// The reason why a goal that a search has is undecided.
const NOT_SIMULATED: &str = "no simulated run has reached this, and only the simulation tests the durations on which an invariant relies\n\
                             add requests, or shorten all durations of the model in the same ratio";

/// The remedy for runs in which fewer nodes can crash than may stay down.
const MORE_CRASHES: &str = "lower that number, or remove `never_crashing`, `ordered_without_losses` or `without_faults([Kind::Crash])`";

/// The remedy for runs in which the faults of the network have met no message.
const MORE_MESSAGES: &str = "add requests or a `step_budget`, or give the invariants to a search";

/// The runs of a test. Fewer are a bound that the user has chosen, and need not have every fault.
const RUNS_FOR_ALL_FAULTS: u64 = 100;

/// The configurations and the properties of a protocol's searches.
#[derive(Clone, Default)]
pub struct Searched {
    parts: HashSet<String>,
    properties: HashSet<(Engine, String)>,
}

impl Searched {
    pub(crate) fn add(&mut self, task: &dyn Task) {
        let (engine, declared) = (task.engine(), task.declared());
        let mut names = match engine {
            Engine::Safety => declared.safety,
            Engine::Liveness => declared.liveness,
            Engine::Simulation | Engine::SeededBugs => return,
        };
        // A refuted design says nothing about a sound one whose property has the same name.
        names.retain(|name| !declared.must_fail.contains(name));
        self.parts.insert(task.part().to_owned());
        (self.properties).extend(names.into_iter().map(|name| (engine, name)));
    }

    /// Whether some search has the property of `goal`.
    fn covers(&self, goal: &Goal) -> bool {
        let engine = match goal.kind {
            GoalKind::Cause => Engine::Liveness,
            GoalKind::Example | GoalKind::Premise | GoalKind::Rest => Engine::Safety,
        };
        self.properties.contains(&(engine, goal.property.clone()))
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
            && invariants.all(|goal| self.covers(goal));
        let is_timed = durations.is_drift_stated && !is_all_searched;
        let untested = is_timed.then(|| timers.untested_drift()).flatten();
        // The searches of `Checks::protocol` have the same faults, and cover them or are undecided themselves.
        let mut omitted = reached.omitted_faults.iter().filter(|_| !task.is_short);
        let omitted = omitted.find(|fault| **fault == OmittedFault::AbsentPeer || !is_all_searched);
        let is_excused = !is_timed && self.parts.contains(&task.part);
        let mut judgement = Judgement {
            untested,
            omitted: omitted.copied().map(omission),
            is_all_searched,
            is_idle: is_idle && !is_excused,
            ..Judgement::default()
        };

        let mut left = Vec::new();
        for goal in &reached.goals {
            match self.covers(goal) {
                false => judgement.findings.extend(finding(goal)),
                true if goal.is_reached => continue,
                // Runs with more faults than a search has are not judged at rest, whatever the durations.
                true if !is_timed || goal.kind == GoalKind::Rest => {
                    left.push(format!("`{}`", goal.property));
                    continue;
                }
                true => judgement.findings.push(Finding {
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
    /// The reason why the runs do not test the durations of timers, the nodes that stay down, or a fault of the network.
    untested: Option<String>,
    /// The reason why no run can have a fault that the model states.
    omitted: Option<&'static str>,
    /// Whether searches decide all invariants of the runs.
    is_all_searched: bool,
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

    /// Objects to runs whose network may lose or repeat messages, and has never done so.
    pub(super) fn require_network_faults(&mut self, campaign: &Campaign) {
        let kinds = [(Kind::Loss, "lost"), (Kind::Duplication, "repeated")];
        let mut missed = (kinds.into_iter()).filter(|(kind, _)| campaign.counts.has_missed(*kind));
        if let Some((_, effect)) = missed.next()
            && campaign.runs >= RUNS_FOR_ALL_FAULTS
            && !self.is_all_searched
        {
            let reason = format!("no simulated run has {effect} a message\n{MORE_MESSAGES}");
            self.untested.get_or_insert(reason);
        }
    }

    /// The reason why the simulation's own property is undecided, if it is.
    pub(super) fn objection(&self) -> Option<String> {
        let idle = || self.is_idle.then(|| NO_STEPS.to_owned());
        let omitted = || self.omitted.map(str::to_owned);
        self.untested.clone().or_else(idle).or_else(omitted)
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

fn omission(fault: OmittedFault) -> &'static str {
    match fault {
        OmittedFault::CrashWithoutLoss => {
            "the model has crashes, and a simulation of links without losses has none\n\
             give the invariants to a search, or accept the risk with `without_faults([Kind::Crash])`"
        }
        OmittedFault::OrderedDuplicate => {
            "the model has duplicates, and a simulation of ordered links has none\n\
             give the invariants to a search, or accept the risk with `without_faults([Kind::Duplication])`"
        }
        OmittedFault::AbsentPeer => {
            "a restore or repair can wait for ever for a node that stays down, but a simulated one does not\n\
             simulate the two faults in separate models, or accept the risk: `with_liveness(|it| it.assume_intact_disks())`"
        }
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
