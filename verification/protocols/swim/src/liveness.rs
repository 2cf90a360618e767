//! The liveness properties, and the timing that they assume.
//!
//! No failure detector is accurate if timers may always fire before an answer arrives. Timers therefore fire in the order
//! of their lengths, and only when no message is in flight, except for a bounded number of times.

use crate::properties::members;
use crate::{Limits, SwimModel};
use quorate_machine::NodeId;
use quorate_model::liveness::Moment;
use quorate_model::{Fairness, Liveness, Node, Pattern, State};
use quorate_swim::{Belief, Status, Swim, Timer};

const COMPLETE: &str = "a crashed member is declared dead by all";
const ACCURATE: &str = "a live member is not suspected for ever";
const CONVERGES: &str = "all live members learn each other's generations";
const FALLS_SILENT: &str = "rumors end when nothing changes";
const TOLERANT: &str = "one broken link causes no suspicion";

/// The faults of a configuration beside its crashes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timing {
    /// The timers that fire too early in a run.
    pub(crate) untimely: u8,
    /// The messages that are lost in a run.
    pub(crate) losses: u8,
    /// Whether any number of messages between the first two members may be lost.
    pub(crate) has_broken_link: bool,
}

pub(crate) fn of(limits: &Limits, timing: Timing) -> Liveness<SwimModel> {
    let described = "timers fire when no message is in flight and no shorter timer is armed";
    let mut liveness = Liveness::default()
        .timely(described, timing.untimely, is_due)
        .losses(timing.losses)
        // Other members' messages keep interrupting the moments at which a timer is due.
        .fair(Pattern::timers(), Fairness::Strong)
        .fair(Pattern::recoveries(), Fairness::None);
    if timing.has_broken_link {
        let link = |from, to| Pattern::deliveries().from(NodeId(from)).at(NodeId(to));
        let liveness = liveness.lossy(link(1, 2)).lossy(link(2, 1));
        return (liveness.fair(link(1, 2), Fairness::None))
            .fair(link(2, 1), Fairness::None)
            .eventually_always(TOLERANT, |state, _| !state.clients().has_suspected);
    }
    if limits.crashes > 0 {
        let timeouts = Pattern::timers_of("Suspicion");
        liveness = liveness
            .eventually_always(COMPLETE, |state, model| {
                all_beliefs(state, model, |belief, member| {
                    member.is_some() || belief.status == Status::Dead
                })
            })
            .without("timeouts of suspicions", COMPLETE, timeouts, Fairness::None);
    }
    if limits.tuning.retransmissions > 0 {
        liveness = liveness.eventually_always(FALLS_SILENT, |state, _| {
            state.machines().all(|swim| swim.rumors().is_empty())
        });
    }
    liveness
        .eventually_always(ACCURATE, |state, model| {
            all_beliefs(state, model, |belief, member| {
                member.is_none() || belief.status == Status::Alive
            })
        })
        .eventually_always(CONVERGES, |state, model| {
            all_beliefs(state, model, |belief, member| {
                member.is_none_or(|member| belief.generation == member.generation())
            })
        })
}

/// Whether `holds` for each belief of a running member, with the machine of its subject if that runs too.
fn all_beliefs(
    state: &State<SwimModel>,
    model: &SwimModel,
    holds: impl Fn(Belief, Option<&Swim>) -> bool,
) -> bool {
    members(state, model).all(|(id, node)| {
        let mut beliefs = state.machines().filter_map(|swim| swim.peers().get(&id));
        beliefs.all(|peer| holds(peer.belief, node.machine()))
    })
}

fn is_due(moment: &Moment<'_, SwimModel>) -> bool {
    let is_short = |timer: &Timer| matches!(timer, Timer::Gossip | Timer::Relay(_));
    // Gossip without a partner never ends, and must not hold up the probes that find one.
    let is_pending = |node: &Node<Swim>| {
        node.up().is_some_and(|up| {
            let mut peers = up.machine.peers().values();
            peers.any(|peer| peer.belief.status != Status::Dead) && up.timers.iter().any(is_short)
        })
    };
    moment.is_quiet() && (is_short(&moment.timer) || !moment.state.nodes().any(is_pending))
}
