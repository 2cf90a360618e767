//! Convergence, and the end of traffic, under fairness.

use crate::properties::disks;
use crate::{GossipModel, Limits};
use quorate_gossip::{Message, Timer};
use quorate_model::{Fairness, Liveness, Pattern, State};

type Of = State<GossipModel>;

const CONVERGE: &str = "the replicas converge";

fn have_converged(state: &Of) -> bool {
    let mut all = disks(state);
    let first = all.next();
    first.is_none_or(|first| {
        all.all(|other| {
            other.token() == first.token()
                && quorate_gossip::invariants::have_equal_values(first, other)
        })
    })
}

pub(crate) fn properties(limits: &Limits) -> Liveness<GossipModel> {
    let mut liveness = Liveness::default()
        .eventually_always(CONVERGE, |state: &Of, _: &GossipModel| {
            have_converged(state)
        })
        .eventually_always(
            "all tombstones and staged parts are dropped",
            |state: &Of, _: &GossipModel| {
                let is_clean = |replica: &quorate_gossip::Gossip| {
                    replica.status().tombstones == 0 && !replica.store().has_staged_parts()
                };
                state.machines().all(is_clean)
            },
        )
        .eventually_always(
            "in the end only digests are sent",
            |state: &Of, _: &GossipModel| {
                state
                    .network()
                    .all(|sent| matches!(sent.message, Message::Digest(_)))
            },
        )
        .timely(
            "rounds and timeouts come when no message is in flight",
            0,
            |moment| moment.timer == Timer::Push || moment.is_quiet(),
        )
        // A timer that is due only between exchanges is not continuously enabled.
        .fair(Pattern::timers(), Fairness::Strong)
        // Scripts end with the same members on all replicas.
        .fair(Pattern::requests(), Fairness::Weak)
        .losses(limits.losses);
    // The simulator's state always has the latest messages of each node.
    if !limits.is_simulated {
        liveness = liveness
            .always_eventually("every exchange ends", |state: &Of, _: &GossipModel| {
                state.network().len() == 0
            });
    }
    // A crash drops the requests that wait.
    if limits.crashes == 0 {
        liveness = liveness.eventually_always(
            "every request is answered",
            |state: &Of, _: &GossipModel| state.clients().are_answered(),
        );
    }
    if limits.losses > 0 {
        liveness = liveness.without(
            "periodic digests",
            CONVERGE,
            Pattern::timers_of("Round"),
            Fairness::None,
        );
    }
    liveness
}
