//! A plain model in the explorer: the fields of its state, its actions, and its two checks.

mod walk;

use self::walk::{Walk, guarded, offers};
use super::trace::trace;
use super::{ModelScenario, SharedModel, liveness, replay, safety};
use crate::explorer::look::{Choice, Look, NodeLook};
use crate::explorer::{Background, Group, Heading, Kind, Lasso, MAIN_INVARIANTS_MAX, Route};
use crate::explorer::{Searched, Searching, Subject, View, impossible, of_liveness};
use crate::search::state_text::Judged;
use crate::text::{line, split};
use crate::{
    CheckError, Counterexample, Expectation, Explorable, NO_FAILURE, Options, Replay, Stop, Trace,
    Tuning, Verdict,
};
use std::fmt::Debug;

struct Plain<M: SharedModel> {
    scenario: ModelScenario<M>,
    is_for_liveness: bool,
}

pub(super) fn for_safety<M: SharedModel>(scenario: ModelScenario<M>) -> Explorable {
    explorable(scenario, Group::Plain, Vec::new())
}

pub(super) fn for_liveness<M: SharedModel>(scenario: ModelScenario<M>) -> Explorable {
    let promises = Vec::from_iter(scenario.promises.iter().map(|one| one.name.to_owned()));
    explorable(scenario, Group::Liveness, promises)
}

fn explorable<M: SharedModel>(
    scenario: ModelScenario<M>,
    group: Group,
    promises: Vec<String>,
) -> Explorable {
    let properties = scenario.properties.iter();
    let invariants = properties.filter(|one| one.expectation == Expectation::Always);
    let heading = Heading {
        main_invariants: Vec::from_iter(invariants.map(|one| one.name).take(MAIN_INVARIANTS_MAX)),
        kind: Kind::Plain,
        bounds: scenario.bounds(),
        promises,
        ..Heading::default()
    };
    let title = scenario.name.clone();
    let subject = Plain {
        scenario,
        is_for_liveness: group == Group::Liveness,
    };
    Explorable::showing(&title, group, heading, Box::new(subject))
}

impl<M: SharedModel> Subject for Plain<M> {
    fn view(&self, route: &Route<'_>) -> View {
        let scenario = &self.scenario;
        let is_violation = |state: &M::State| {
            let mut properties = judged(scenario, Some(state)).into_iter();
            properties.any(|one| !one.holds && line(&one.name) == route.violates)
        };
        let walk = Walk::along(scenario, route.steps, &|_, _, _| true, &is_violation);
        let states = Vec::from_iter(walk.states());
        let (now, earlier) = (
            states.last().copied(),
            &states[..states.len().saturating_sub(1)],
        );
        // A search evaluates the first state outside the bounds, but takes no step from it.
        let is_too_deep = scenario
            .depth
            .is_some_and(|depth| earlier.len() > depth + 1);
        let steps = walk.steps();
        let mut changes = vec![String::new(); steps.len() - earlier.len()];
        changes.extend(states.windows(2).map(|pair| change(pair[0], pair[1])));
        let prevented = walk.prevented.map(|step| impossible(steps.len(), step));
        View {
            wrong: walk.limit.clone().or(prevented),
            steps,
            beyond: is_too_deep || earlier.iter().any(|state| !scenario.is_within(state)),
            now: look(scenario, now),
            before: earlier.last().map(|state| look(scenario, Some(state))),
            changes,
            ..View::default()
        }
    }

    fn search(&self) -> Box<dyn Searching> {
        let scenario = self.scenario.clone();
        if !self.is_for_liveness {
            return Background::begin(move |options| search(&scenario, options));
        }
        Background::begin(move |options| {
            let report = liveness::check(scenario.clone(), options(), &Tuning::default())?;
            Ok(of_liveness(&report, |lasso| steps(&scenario, lasso)))
        })
    }

    fn lasso(&self, counterexample: &Counterexample) -> Option<Lasso> {
        let own = Counterexample {
            configuration: line(&self.scenario.name),
            ..counterexample.clone()
        };
        match replay::liveness(self.scenario.clone(), &own) {
            Ok(replay) if replay.violated_instead().is_some() => None,
            Ok(Replay::Violated(trace)) => {
                Lasso::new(&trace, steps(&self.scenario, &trace), Some(&own.violates))
            }
            _ => None,
        }
    }
}

/// The view of `state`, or that of the choice among several initial states.
fn look<M: SharedModel>(scenario: &ModelScenario<M>, state: Option<&M::State>) -> Look {
    let choices = offers(&*scenario.model, state)
        .into_iter()
        .map(|offer| Choice {
            step: offer.step,
            not: offer.next.err().map(|obstacle| obstacle.to_string()),
            ..Choice::default()
        });
    Look {
        nodes: state.map(rows).unwrap_or_default(),
        choices: choices.collect(),
        properties: judged(scenario, state),
        ..Look::default()
    }
}

/// One row for each field of a struct, or a single row for any other state.
fn rows(state: &impl Debug) -> Vec<NodeLook> {
    let text = format!("{state:?}");
    let Some((name, fields)) = split(&text) else {
        return vec![NodeLook {
            details: format!("{state:#?}"),
            ..NodeLook::part("state", &text)
        }];
    };
    let whole = NodeLook {
        details: format!("{state:#?}"),
        ..NodeLook::part("state", name)
    };
    let fields = fields
        .into_iter()
        .map(|(name, value)| NodeLook::part(name, value));
    std::iter::once(whole).chain(fields).collect()
}

/// The model's properties of states and then [`NO_FAILURE`], as the safety check reports them.
fn judged<M: SharedModel>(scenario: &ModelScenario<M>, state: Option<&M::State>) -> Vec<Judged> {
    let model = &*scenario.model;
    let mut all = Vec::from_iter(scenario.properties.iter().map(|property| {
        let holds = state.map(|state| guarded(|| (property.condition)(model, state)));
        let holds = holds.unwrap_or(Ok(property.expectation == Expectation::Always));
        Judged {
            name: property.name.to_owned(),
            expectation: property.expectation,
            holds: holds == Ok(true),
            reason: holds
                .err()
                .map(|panic| format!("the property panics: {panic}")),
        }
    }));
    let panic = offers(model, state).into_iter().find_map(|offer| {
        let obstacle = offer.next.err().filter(walk::Obstacle::is_panic)?;
        Some(format!("{} {obstacle}", offer.step))
    });
    all.push(Judged {
        name: NO_FAILURE.to_owned(),
        expectation: Expectation::Always,
        holds: panic.is_none(),
        reason: panic,
    });
    all
}

/// The effect of a step, in the words of a trace.
fn change<S: Debug>(before: &S, after: &S) -> String {
    let mut steps = trace(None, before, std::iter::once((&String::new(), after))).steps;
    steps.pop().and_then(|step| step.now).unwrap_or_default()
}

/// The explorer's steps for `found`. The states in the trace tell apart initial states, and actions that have one text.
fn steps<M: SharedModel>(scenario: &ModelScenario<M>, found: &Trace) -> Vec<String> {
    let labels = Vec::from_iter(found.steps.iter().map(|step| walk::label(&step.headline())));
    let fits = |taken: usize, before: Option<&M::State>, after: &M::State| match before {
        Some(before) => found.steps[taken].now == Some(change(before, after)),
        None => {
            let start = trace(None, after, std::iter::empty())
                .reason
                .unwrap_or_default();
            found
                .reason
                .as_ref()
                .is_some_and(|reason| reason.ends_with(&start))
        }
    };
    let walk = Walk::along(scenario, &labels, &fits, &|_| true);
    // The page reports the step that is not possible in a model that is not deterministic.
    match walk.prevented {
        Some(_) => labels.clone(),
        None => walk.steps(),
    }
}

/// Searches for every property. A check ends at its first violation, so it is repeated without the violated properties.
fn search<M: SharedModel>(
    scenario: &ModelScenario<M>,
    options: &dyn Fn() -> Options,
) -> Result<Searched, CheckError> {
    let names = Vec::from_iter(judged(scenario, None).into_iter().map(|one| one.name));
    let mut searched = Searched {
        done: true,
        found: vec![None; names.len()],
        verdicts: vec![(String::new(), true); names.len()],
        ..Searched::default()
    };
    let mut rest = scenario.clone();
    loop {
        let report = safety::check(rest.clone(), options(), &Tuning::default())?.report;
        for (index, name) in names.iter().enumerate() {
            let Some(property) = report.property(name) else {
                continue;
            };
            let trace = property.length.and(property.trace.as_ref());
            if let Some(trace) = trace {
                searched.found[index] = Some(steps(scenario, trace));
            } else if let (Verdict::Undecided, Some(reason)) = (property.verdict, property.reason())
            {
                searched.verdicts[index] = (format!("undecided: {reason}"), false);
            }
        }
        let open = rest.properties.len();
        rest.properties.retain(|one| {
            report
                .violations()
                .all(|violated| violated.name != one.name)
        });
        if report.stopped == Some(Stop::Violation) && rest.properties.len() < open {
            continue;
        }
        let violated = report.violations().next();
        let reason = violated.map(|one| format!("“{}” is violated", one.name));
        return Ok(Searched {
            stopped: !report.complete(),
            reason: reason.or(report.stopped.map(|stop| stop.text().to_owned())),
            states: report.unique,
            ..searched
        });
    }
}
