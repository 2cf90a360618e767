//! Replay of a liveness counterexample: the ordinary check, restricted to the states on its path and around it.
//!
//! Steps that leave these states count as enabled, so a lasso that the restricted check finds is a real one. If the file's
//! property holds there, the other liveness properties and the invariants are judged too.

use super::check::decide;
use super::model::{Live, LiveState};
use crate::search::replay::{STATES_MAX, closest, kind, violated_invariant};
use crate::system::any::AnyProtocol;
use crate::text::line;
use crate::{
    Counterexample, NO_FAILURE, Options, Protocol, Replay, ReplayMismatch, Trace, Tuning, Verdict,
};
use stateright::Model;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

pub(crate) fn replay(
    protocol: Arc<AnyProtocol>,
    counterexample: &Counterexample,
    tuning: &Tuning,
) -> Result<Replay, ReplayMismatch> {
    let Counterexample {
        configuration,
        violates,
        steps,
    } = counterexample;
    let name = line(protocol.name());
    if name != *configuration {
        return Err(ReplayMismatch::Configuration(configuration.clone(), name));
    }
    let mut live = Live::new(
        Arc::clone(&protocol),
        tuning.applied_to(&protocol.resolved_bounds()),
    );
    let names = live.liveness.names();
    if violates != NO_FAILURE && !names.iter().any(|name| line(name) == *violates) {
        return Err(ReplayMismatch::Property(violates.clone()));
    }
    let invariant = || violated_invariant(Arc::clone(&protocol), steps, tuning);
    let violation = |(name, trace): (&str, Trace)| Replay::violation(counterexample, name, trace);
    let path = match follow(&live, steps) {
        Ok(path) => path,
        Err(mismatch) => return invariant().map(violation).ok_or(mismatch),
    };
    let taken = path.len() - 1;
    let (keys, kinds) = around(&live, path);
    let states = keys.len();
    // The keys are valid only with the pool that has given the parts their hashes.
    let parts = std::mem::take(&mut live.system.parts);
    let restrict = Box::new(|live: &mut Live<AnyProtocol>| {
        (live.only, live.system.parts) = (Some(keys), parts);
    });
    let decided = decide(Arc::clone(&protocol), restrict, Options::default(), tuning);
    let findings = match decided {
        Ok(covered) => covered.report.properties,
        Err(error) => return Ok(Replay::Violated(Trace::undecided(error.to_string()))),
    };
    let violated = findings
        .iter()
        .filter(|one| one.verdict == Verdict::Violated);
    let violated = violated.filter_map(|one| Some((one.name.as_str(), one.trace.clone()?)));
    let found = violated.min_by_key(|(name, _)| line(name) != *violates);
    match (
        found.map(violation).or_else(|| invariant().map(violation)),
        steps.get(taken).cloned(),
    ) {
        (Some(replay), _) => Ok(replay),
        (None, Some(step)) if !kinds.contains(&kind(&step, &node_names(&live))) => {
            let number = taken + 1;
            Err(ReplayMismatch::Step {
                number,
                step,
                states,
            })
        }
        (None, prevented) => Ok(Replay::Passed {
            taken,
            prevented,
            states,
        }),
    }
}

fn node_names(live: &Live<AnyProtocol>) -> Vec<String> {
    Vec::from_iter(live.protocol().nodes().iter().map(ToString::to_string))
}

/// The states that follow `state`, each with the text of its step.
fn successors(
    live: &Live<AnyProtocol>,
    state: &LiveState<AnyProtocol>,
) -> Vec<(LiveState<AnyProtocol>, String)> {
    let steps = live.next_steps(state).into_iter();
    Vec::from_iter(steps.map(|(action, next)| (next, line(&live.format_action(&action)))))
}

/// The initial state and the state after each step, as long as the steps are possible.
fn follow(
    live: &Live<AnyProtocol>,
    steps: &[String],
) -> Result<Vec<LiveState<AnyProtocol>>, ReplayMismatch> {
    let mut path = live.init_states();
    for (number, step) in (1..).zip(steps) {
        let Some(next) = closest(step, successors(live, &path[number - 1])) else {
            break;
        };
        if !live.within_boundary(&next) {
            let step = step.clone();
            return Err(ReplayMismatch::Bounds { number, step });
        }
        path.push(next);
    }
    Ok(path)
}

/// The keys of the states on `path` and nearest to it, and the kinds of step that they offer.
fn around(
    live: &Live<AnyProtocol>,
    path: Vec<LiveState<AnyProtocol>>,
) -> (HashSet<u128>, HashSet<String>) {
    let nodes = node_names(live);
    let mut keys: HashSet<u128> = path.iter().map(|state| state.key).collect();
    let mut kinds = HashSet::new();
    let mut open: VecDeque<_> = path.into_iter().rev().collect();
    while let Some(state) = open.pop_front().filter(|_| keys.len() < STATES_MAX) {
        for (next, text) in successors(live, &state) {
            kinds.insert(kind(&text, &nodes));
            if live.within_boundary(&next) && keys.insert(next.key) {
                open.push_back(next);
            }
        }
    }
    (keys, kinds)
}
