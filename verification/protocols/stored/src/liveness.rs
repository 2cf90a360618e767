//! The liveness properties and their assumptions.
//!
//! Stores work at their own pace. Heartbeats, elections and requests for an image wait until the group is at rest, as
//! timeouts do that are longer than any delay. A crashed member need not return.

use crate::events::{Layer, Timer};
use crate::limits::Limits;
use crate::member::Shell;
use crate::model::{Log, Model, OPENER, opening, running};
use quorate_machine::NodeId;
use quorate_model::liveness::Moment;
use quorate_model::{Fairness, Liveness, Node, Pattern, State};
use quorate_raft::Timer::{Election, Heartbeat, Replicate};
use std::cmp::Reverse;

/// If an assumption is missing, a lasso must be found within this number of states.
const LASSO_STATES_MAX: usize = 10_000;

/// The property of a liveness search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    Image,
    Cut,
    Applied,
}

/// Whether the member has the earlier term's entries, in its store and in its log or marker.
fn has_caught_up(shell: &Shell<Log>, limits: &Limits) -> bool {
    let markers = limits.members.iter().map(|member| member.marker);
    let marker = markers.max().unwrap_or_default();
    shell.store_index().0 >= marker && shell.protocol.commit().0 >= marker
}

fn has_applied_all(state: &State<Model>) -> bool {
    let committed = state.clients().history.committed.len();
    let mut stores = running(state).map(|(_, shell)| &shell.store);
    stores.all(|store| {
        store
            .as_ref()
            .is_some_and(|store| store.list.len() == committed)
    })
}

pub(crate) fn of(goal: Goal, limits: &Limits) -> Liveness<Model> {
    let described =
        "heartbeats, elections and fetches wait until nothing is in flight and no store works";
    let liveness = Liveness::<Model>::default()
        .fair(Pattern::deliveries(), Fairness::Weak)
        .fair(Pattern::timers(), Fairness::Strong)
        .fair(Pattern::recoveries(), Fairness::None)
        .fair(Pattern::requests_of(OPENER), Fairness::Weak)
        .assume_held_back(Pattern::timers_of("Election"))
        .timely(described, 0, is_due);
    let liveness = match goal {
        Goal::Image => liveness.eventually_always(
            "a member that is behind gets an image although one source crashes",
            |state: &State<Model>, model: &Model| {
                let last = NodeId(state.nodes().len() as u32);
                let mut behind = running(state).filter(|(id, _)| *id == last);
                behind.all(|(_, shell)| has_caught_up(shell, &model.limits))
            },
        ),
        Goal::Cut => liveness.leads_to(
            "a marker that is copied is saved",
            |state: &State<Model>, _: &Model| is_cutting(state),
            |state: &State<Model>, _: &Model| !is_cutting(state),
        ),
        Goal::Applied => liveness.eventually_always(
            "every committed command reaches every store",
            |state: &State<Model>, _: &Model| has_applied_all(state),
        ),
    };
    match limits.flaw {
        Some(_) => liveness.must_fail(LASSO_STATES_MAX),
        None => liveness,
    }
}

fn is_cutting(state: &State<Model>) -> bool {
    running(state).any(|(_, shell)| shell.protocol.incoming_snapshot().is_some())
}

fn is_due(moment: &Moment<'_, Model>) -> bool {
    let state = moment.state;
    let is_at_rest = || {
        let mut timers = state.nodes().filter_map(Node::up).flat_map(|up| &up.timers);
        moment.is_quiet() && opening(state).is_none() && !timers.any(|timer| is_immediate(*timer))
    };
    match moment.timer {
        // Only the member that can win stands for election, so the terms stay bounded.
        Layer::Protocol(Election) => {
            let rank =
                |(id, shell): &(NodeId, &Shell<Log>)| (shell.protocol.log().last(), Reverse(*id));
            let best = running(state).max_by_key(rank).map(|(id, _)| id);
            let has_leader = running(state).any(|(_, shell)| shell.protocol.is_leader());
            !has_leader && best == Some(moment.node) && is_at_rest()
        }
        Layer::Protocol(Heartbeat) | Layer::Shell(Timer::Fetch) => is_at_rest(),
        timer => is_immediate(timer),
    }
}

fn is_immediate(timer: Layer<quorate_raft::Timer, Timer>) -> bool {
    match timer {
        Layer::Protocol(timer) => timer == Replicate,
        Layer::Shell(timer) => timer != Timer::Fetch,
    }
}
