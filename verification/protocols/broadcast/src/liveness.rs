//! Liveness of causal broadcast: every member eventually delivers every message.
//!
//! # Guarantees
//!
//! Once a broadcast was accepted, or delivered by anybody, it is eventually delivered to every application. A crash of
//! its sender makes no difference, nor does it if the sender never restarts.
//!
//! # Assumptions
//!
//! - **Members restart**, except the sender: weak fairness of recoveries. A member that stays down delivers nothing.
//! - **Links are fair**: strong fairness of the deliveries of each kind on each link. Messages are lost without
//!   limit, but not always: what is sent again and again arrives in the end (Cachin, Guerraoui and Rodrigues 2011,
//!   section 2.4.2).
//! - **Repair timers fire**: weak fairness. They make up for losses and crashes.
//! - **Disks work**: weak fairness of syncs. A message that is not on disk is neither delivered nor acknowledged.
//!
//! No order of arrivals is assumed, and no timing: unlike consensus, broadcast needs none. Each assumption above is
//! dropped in turn, and the property is then refuted by a lasso.

use super::{BroadcastModel, Limits};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Liveness, Pattern, Scope};

/// In so many states a lasso must be found where something is missing.
const ENOUGH: usize = 60_000;

/// The name of the liveness property.
pub const DELIVERED: &str = "every member delivers every message";

/// What is promised of any number of messages.
pub(crate) fn promise() -> Liveness<BroadcastModel> {
    // The configuration says which members repair, so that rule is an assumption and not a bound.
    let repairs = Liveness::default().assume_held_back(Pattern::timers_of("Repair"));
    repairs.leads_to(
        DELIVERED,
        |state, _: &BroadcastModel| !state.clients().all_told(),
        |state, _| state.clients().all_told(),
    )
}

fn base() -> Limits {
    Limits {
        broadcasts: vec![1, 0, 0],
        repairers: vec![2],
        repair_freely: true,
        crashes: 1,
        crashing: vec![1],
        in_flight: 12,
        unsynced: 1,
        ..Limits::default()
    }
}

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<BroadcastModel> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].into_iter().flatten().collect(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits, liveness)| BroadcastModel::new(name, limits).promising(liveness))
        .collect()
}

type Named = (&'static str, Limits, Liveness<BroadcastModel>);

fn two(crashing: u32) -> Limits {
    Limits {
        broadcasts: vec![1, 0],
        repairers: vec![1, 2],
        crashing: vec![crashing],
        ..base()
    }
}

fn quick() -> Vec<Named> {
    let none = Fairness::None;
    let arrive = Pattern::deliveries_of;
    vec![
        (
            "two members, losses without limit, a receiver that crashes",
            two(2),
            promise()
                .lossy(Pattern::deliveries())
                .without(
                    "repair timers that fire",
                    DELIVERED,
                    Pattern::timers_of("Repair"),
                    none,
                )
                .without("offers that arrive", DELIVERED, arrive("Offer"), none)
                .without("requests that arrive", DELIVERED, arrive("Ask"), none)
                .without("supplies that arrive", DELIVERED, arrive("Supply"), none)
                .without(
                    "members that recover",
                    DELIVERED,
                    Pattern::recoveries(),
                    none,
                ),
        ),
        (
            "two members, nothing lost and nobody repairs",
            Limits {
                repairers: Vec::new(),
                crashes: 0,
                crashing: Vec::new(),
                ..two(1)
            },
            promise()
                .without("disks that sync", DELIVERED, Pattern::syncs(), none)
                .without("batches that arrive", DELIVERED, arrive("Update"), none),
        ),
        (
            "every retransmission may be lost",
            two(1),
            promise()
                .lossy(Pattern::deliveries())
                .fair(Pattern::deliveries(), Fairness::Weak)
                .must_fail(ENOUGH),
        ),
    ]
}

fn ci() -> Vec<Named> {
    let sender = Pattern::recoveries().at(NodeId(1));
    let to_third = Pattern::deliveries_of("Update")
        .from(NodeId(1))
        .at(NodeId(3));
    let timers = Pattern::timers_of("Repair");
    vec![(
        "the sender crashes permanently, and one member misses its messages",
        base(),
        promise()
            .lossy(to_third)
            .fair(sender, Fairness::None)
            .without("repair timers that fire", DELIVERED, timers, Fairness::None),
    )]
}

fn deep() -> Vec<Named> {
    let limits = Limits {
        broadcasts: vec![1, 1],
        crashing: vec![1, 2],
        ..two(1)
    };
    vec![(
        "two members, a question and its answer, losses without limit, one that crashes",
        limits,
        promise().lossy(Pattern::deliveries()),
    )]
}
