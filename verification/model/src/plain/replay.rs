//! Replay of a plain model's counterexample: the ordinary check, restricted to the states on its path and around it.
//!
//! The file's property is checked first. If it holds, every invariant is checked, and for a lasso every liveness property.

use super::search::key;
use super::{Keys, ModelScenario, SharedModel, StateProperty};
use crate::search::replay::STATES_MAX;
use crate::text::line;
use crate::{CheckError, Counterexample, NO_FAILURE, Options, Replay, ReplayMismatch};
use crate::{Trace, Tuning, Verdict};
use std::collections::{HashSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The name of a violated property with its trace, if there is one.
type Checked = Result<Option<(String, Trace)>, CheckError>;

pub(super) fn safety<M: SharedModel>(
    scenario: ModelScenario<M>,
    counterexample: &Counterexample,
) -> Result<Replay, ReplayMismatch> {
    let violates = &counterexample.violates;
    let is_own = |one: &StateProperty<M>| line(one.name) == *violates;
    let is_known = scenario.properties.iter().any(is_own) || violates == NO_FAILURE;
    replay(scenario, counterexample, is_known, &|all| {
        // A search ends at its first violation, which could hide that of the file's property.
        let mut alone = all.clone();
        alone.properties.retain(is_own);
        check_safety(alone)?.map_or_else(|| check_safety(all), |found| Ok(Some(found)))
    })
}

pub(super) fn liveness<M: SharedModel>(
    mut scenario: ModelScenario<M>,
    counterexample: &Counterexample,
) -> Result<Replay, ReplayMismatch> {
    let violates = &counterexample.violates;
    (scenario.continues, scenario.stays_within) = (false, true);
    let is_known = scenario
        .promises
        .iter()
        .any(|one| line(one.name) == *violates);
    replay(scenario, counterexample, is_known, &|all| {
        let report = super::liveness::check(all.clone(), Options::default(), &Tuning::default())?;
        let findings = report.properties.into_iter();
        let violated = findings.filter(|one| one.verdict == Verdict::Violated);
        let violated = violated.filter_map(|one| Some((one.name, one.trace?)));
        let found = violated.min_by_key(|(name, _)| line(name) != *violates);
        found.map_or_else(|| check_safety(all), |found| Ok(Some(found)))
    })
}

fn check_safety<M: SharedModel>(scenario: ModelScenario<M>) -> Checked {
    let covered = super::safety::check(scenario, Options::default(), &Tuning::default())?;
    let mut violations = covered.report.violations();
    Ok(violations.find_map(|one| Some((one.name.clone(), one.trace.clone()?))))
}

/// `check` checks the restricted model.
fn replay<M: SharedModel>(
    scenario: ModelScenario<M>,
    counterexample: &Counterexample,
    is_known: bool,
    check: &dyn Fn(ModelScenario<M>) -> Checked,
) -> Result<Replay, ReplayMismatch> {
    let Counterexample {
        configuration,
        violates,
        steps,
    } = counterexample;
    let name = line(&scenario.name);
    if name != *configuration {
        return Err(ReplayMismatch::Configuration(configuration.clone(), name));
    }
    if !is_known {
        return Err(ReplayMismatch::Property(violates.clone()));
    }
    let mut walk = Walk {
        scenario: &scenario,
        keys: Keys::default(),
        open: VecDeque::new(),
        kinds: HashSet::new(),
    };
    let (taken, is_cut) = walk.follow(steps);
    walk.spread();
    let Walk { keys, kinds, .. } = walk;
    let (states, number) = (keys.len(), taken + 1);
    match check(scenario.restricted(keys)) {
        Ok(Some((name, trace))) => return Ok(Replay::violation(counterexample, &name, trace)),
        // A check that has no result must not count as a pass.
        Err(error) => return Ok(Replay::Violated(Trace::undecided(error.to_string()))),
        Ok(None) => {}
    }
    match steps.get(taken).cloned() {
        Some(step) if is_cut => Err(ReplayMismatch::Bounds { number, step }),
        Some(step) if !kinds.contains(kind(&step)) => Err(ReplayMismatch::Step {
            number,
            step,
            states,
        }),
        prevented => Ok(Replay::Passed {
            taken,
            prevented,
            states,
        }),
    }
}

/// The states on a counterexample's path and around it.
struct Walk<'a, M: SharedModel> {
    scenario: &'a ModelScenario<M>,
    keys: Keys,
    /// The states whose successors are still to be added, beginning with the end of the path.
    open: VecDeque<M::State>,
    /// The kinds of step that these states offer.
    kinds: HashSet<String>,
}

impl<M: SharedModel> Walk<'_, M> {
    /// Takes the steps from every initial state, and in every way that has their text. Returns the number of steps that
    /// were possible, and whether the bounds have prevented the next one.
    fn follow(&mut self, steps: &[String]) -> (usize, bool) {
        let mut states = self.scenario.model.init_states();
        let mut taken = 0;
        loop {
            let is_possible = !states.is_empty();
            let is_too_deep = self.scenario.depth.is_some_and(|max| taken > max);
            let mut seen = Keys::default();
            states.retain(|state| self.scenario.is_within(state) && seen.insert(key(state)));
            if states.is_empty() || is_too_deep {
                return (taken.saturating_sub(1), is_possible);
            }
            self.keys.extend(seen);
            let mut next = Vec::new();
            for state in states {
                let offered = self.steps(&state).into_iter();
                let matching = offered.filter(|(text, _)| Some(text) == steps.get(taken));
                next.extend(matching.map(|(_, state)| state));
                self.open.push_front(state);
            }
            if taken == steps.len() {
                return (taken, false);
            }
            (states, taken) = (next, taken + 1);
        }
    }

    /// Adds the states that are nearest to the path.
    fn spread(&mut self) {
        while let Some(state) = self
            .open
            .pop_front()
            .filter(|_| self.keys.len() < STATES_MAX)
        {
            for (_, next) in self.steps(&state) {
                if self.scenario.is_within(&next) && self.keys.insert(key(&next)) {
                    self.open.push_back(next);
                }
            }
        }
    }

    /// The steps of `state` with their texts; none if one panics, which the check then reports with its path.
    fn steps(&mut self, state: &M::State) -> Vec<(String, M::State)> {
        let model = &*self.scenario.model;
        let steps = catch_unwind(AssertUnwindSafe(|| model.next_steps(state)));
        let steps = steps.unwrap_or_default().into_iter();
        let steps = steps.map(|(action, next)| (line(&model.format_action(&action)), next));
        let steps = Vec::from_iter(steps);
        let kinds = steps.iter().map(|(text, _)| kind(text).to_owned());
        self.kinds.extend(kinds);
        steps
    }
}

/// A step without its values: `Prepare` of `Prepare(2)`.
fn kind(step: &str) -> &str {
    let end = step.find(|c: char| !c.is_alphabetic() && c != '_');
    &step[..end.unwrap_or(step.len())]
}
