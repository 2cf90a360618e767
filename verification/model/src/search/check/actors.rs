//! The safety check of a protocol's actor model, and its comparison with Quorate's model.

use super::{Example, Plan, Planned, Running, Searched, Searching, Steps, Watched, judge};
use crate::hash::fixed_hash;
use crate::search::actors::{ActorNetwork, NodeStates, QuorateProtocol, SAME_STATES};
use crate::system::actor_obstacle::ActorObstacle;
use crate::system::any::AnyProtocol;
use crate::{CheckError, Covered, Expectation, Options, PropertyReport, Protocol, Report};
use crate::{System, Trace, Tuning, Verdict};
use stateright::Model;
use std::collections::HashSet;
use std::sync::Arc;

/// Quorate's model may have this many times the states of the actor model before the comparison gives up.
const STATES_RATIO_MAX: usize = 10;

/// Searches the actor model with stateright's breadth-first checker.
pub(super) fn check(
    planned: Planned,
    protocol: &Arc<AnyProtocol>,
    network: ActorNetwork,
    options: Options,
    tuning: &Tuning,
) -> Result<Covered<Report>, CheckError> {
    if let Some(obstacle) = ActorObstacle::of_safety(&**protocol) {
        return Ok(planned.undecided(None, Some(obstacle.to_string())));
    }
    let reached = Arc::new(NodeStates::default());
    let (searched, recorded) = (Arc::clone(protocol), Arc::clone(&reached));
    let begin = move |plan: &Plan<'_>| {
        let system = QuorateProtocol::new(plan.system(&searched), network);
        spawn(plan, system.recording(Arc::clone(&recorded)))
    };
    let mut covered = judge(planned, Box::new(begin), options, tuning)?;
    let report = &mut covered.report;
    if network == ActorNetwork::of(&**protocol) && report.complete() && report.unique > 0 {
        let system = System::bounded(
            Arc::clone(protocol),
            tuning.applied_to(&protocol.resolved_bounds()),
        );
        let ours = node_states(&system, STATES_RATIO_MAX * report.unique);
        report
            .properties
            .push(compare(&reached.take(), ours.as_ref()));
    }
    Ok(covered)
}

fn spawn(plan: &Plan<'_>, system: QuorateProtocol) -> Box<dyn Running> {
    Box::new(Searching::new(plan.of(system).spawn_bfs()))
}

impl Searched for QuorateProtocol {
    fn watched(&self) -> &dyn Watched {
        QuorateProtocol::watched(self)
    }

    fn example(&self, slot: usize, path: Steps<Self>, shortens: bool) -> (&'static str, Example) {
        QuorateProtocol::example(self, slot, path, shortens)
    }
}

/// The hashes of the nodes in all states of `system`; `None` if it has more than `states_max` states.
fn node_states<P: Protocol>(system: &System<P>, states_max: usize) -> Option<HashSet<u64>> {
    let (mut seen, mut nodes) = (HashSet::new(), HashSet::new());
    let (mut pending, mut actions) = (system.init_states(), Vec::new());
    seen.extend(pending.iter().map(fixed_hash));
    while let Some(state) = pending.pop() {
        nodes.insert(fixed_hash(&state.nodes));
        system.actions(&state, &mut actions);
        let after = actions
            .drain(..)
            .filter_map(|action| system.next_state(&state, action));
        pending.extend(
            after.filter(|next| system.within_boundary(next) && seen.insert(fixed_hash(next))),
        );
        if seen.len() > states_max {
            return None;
        }
    }
    Some(nodes)
}

fn compare(actors: &HashSet<u64>, ours: Option<&HashSet<u64>>) -> PropertyReport {
    let (verdict, reason) = match ours {
        Some(ours) if ours == actors => (Verdict::Holds, None),
        Some(ours) => {
            let reason = format!(
                "{} combinations of node states are only in the actor model, and {} only in Quorate's",
                actors.difference(ours).count(),
                ours.difference(actors).count(),
            );
            (Verdict::Violated, Some(reason))
        }
        None => {
            let reason =
                format!("Quorate's model has over {STATES_RATIO_MAX} times as many states");
            (Verdict::Undecided, Some(reason))
        }
    };
    PropertyReport {
        name: SAME_STATES.to_owned(),
        expectation: Expectation::Always,
        verdict,
        length: None,
        trace: reason.map(Trace::undecided),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_that_only_one_model_reaches_fails_the_comparison() {
        let verdict = |actors: &[u64], ours: &[u64]| {
            let [actors, ours] = [actors, ours].map(|set| set.iter().copied().collect());
            compare(&actors, Some(&ours)).verdict
        };
        assert_eq!(verdict(&[1, 2], &[2, 1]), Verdict::Holds);
        assert_eq!(verdict(&[1, 2], &[1]), Verdict::Violated);
        assert_eq!(verdict(&[1], &[1, 2]), Verdict::Violated);
    }
}
