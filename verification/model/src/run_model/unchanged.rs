//! The steps of a shortened run that leave their node as it was.
//!
//! A script cannot skip a command, so a path that needs a late command has all earlier ones. A file keeps them for its replay,
//! but the text and the diagram omit those without any effect.

use super::clocks::Armed;
use crate::report::trace::UNCHANGED;
use crate::system::any::{AnyMachine, AnyProtocol};
use crate::system::pool::Parts;
use crate::system::record::PathStep;
use crate::system::step::{self, Observer};
use crate::{Action, Property, Protocol, Trace};
use quorate_machine::Machine;

/// Each request whose machine changes costs a replay of the path, so a longer path lists all of those.
const REPLAYED_STEPS_MAX: usize = 200;

/// Marks the steps of `trace` that only restart timers, and the requests that only advance a script. `path` has the same
/// steps, and violates `property`.
pub(super) fn mark(
    trace: &mut Trace,
    path: &[PathStep<AnyProtocol>],
    property: &Property<AnyProtocol>,
    protocol: &AnyProtocol,
) {
    let mut idle = Vec::new();
    for (index, step) in trace.steps.iter_mut().enumerate() {
        let (before, after) = (&path[index].0, &path[index + 1].0);
        // A machine may change without showing it, as one that queues the command does.
        let is_needless = || {
            let lost = [&idle[..], &[index]].concat();
            path.len() <= REPLAYED_STEPS_MAX && fails_if_lost(path, &lost, property, protocol)
        };
        let is_idle = step.effects.is_empty()
            && step.now.is_none()
            && is_earlier_request(&path[index..])
            && (step.at.is_none() || !arms_timer(&path[index], protocol))
            && (before.nodes == after.nodes || is_needless());
        idle.extend(is_idle.then_some(index));
        let only_restarts = || {
            matches!(path[index].1, Some(Action::Deliver(_)))
                && !protocol.is_ordered()
                && (&before.nodes, &before.clients) == (&after.nodes, &after.clients)
                && before.network.len() > after.network.len()
                && arms_timer(&path[index], protocol)
        };
        if is_idle || only_restarts() || (before == after && client(&path[index]).is_none()) {
            step.now = Some(UNCHANGED.to_owned());
        }
    }
}

/// Whether the first step is a request that is not the last of its client. The last is there because a property reads it.
fn is_earlier_request(steps: &[PathStep<AnyProtocol>]) -> bool {
    let own = client(&steps[0]);
    own.is_some() && steps[1..].iter().any(|later| client(later) == own)
}

/// Whether the step starts or restarts a timer. A state has no deadlines, but the times of later steps depend on them.
fn arms_timer((before, action): &PathStep<AnyProtocol>, protocol: &AnyProtocol) -> bool {
    let mut armed = Armed::default();
    if let Some(action) = action {
        step::take_turn(protocol, &Parts::default(), before, action, &mut armed);
    }
    !armed.0.is_empty()
}

fn client((_, action): &PathStep<AnyProtocol>) -> Option<u8> {
    match action {
        Some(Action::Request(request)) => Some(request.client),
        _ => None,
    }
}

/// The outputs of a step, as text.
#[derive(Default, PartialEq)]
struct Outputs(Vec<String>);

impl Observer<AnyMachine> for Outputs {
    fn emitted(&mut self, output: &<AnyMachine as Machine>::Output) {
        self.0.push(format!("{output:?}"));
    }
}

/// Whether `path` has the same messages and outputs, and still violates `property`, if the requests at the indices `lost`
/// reach no node.
fn fails_if_lost(
    path: &[PathStep<AnyProtocol>],
    lost: &[usize],
    property: &Property<AnyProtocol>,
    protocol: &AnyProtocol,
) -> bool {
    let (parts, mut state) = (Parts::default(), path[0].0.clone());
    let actions = path.iter().filter_map(|(_, action)| action.as_ref());
    for (index, action) in actions.enumerate() {
        if let Action::Deliver(message) | Action::Duplicate(message) = action
            && !state.network.iter().any(|sent| **sent == **message)
        {
            return false;
        }
        let (mut original, mut outputs) = (Outputs::default(), Outputs::default());
        step::take_turn(protocol, &parts, &path[index].0, action, &mut original);
        let next = step::successor(protocol, &parts, &state, action, &mut outputs);
        if outputs != original {
            return false;
        }
        if let Some(mut next) = next {
            if lost.contains(&index) {
                next.nodes = state.nodes;
            }
            state = next;
        }
    }
    !property.holds(&state, protocol)
}
