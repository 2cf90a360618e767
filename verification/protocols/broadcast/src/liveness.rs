//! Liveness of causal broadcast: every member eventually delivers every message.
//!
//! # Guarantees
//!
//! Every application eventually receives each message that any member has accepted or delivered, even if the message's
//! sender crashes. If the sender never restarts, the guarantee covers only the messages that had reached another member.
//!
//! # Assumptions
//!
//! - **Members restart**, except the sender: recoveries are weakly fair. A member that stays down delivers nothing.
//! - **Links are fair**: the arrivals of each kind of message on each link are strongly fair. Any number of messages
//!   may be lost, but a message that is sent infinitely often eventually arrives (Cachin, Guerraoui and Rodrigues 2011,
//!   section 2.4.2).
//! - **Repair timers fire**: they are weakly fair. They start the retransmissions after lost messages and crashes.
//! - **Disks work**: syncs are weakly fair. A message that is not on disk is neither delivered nor acknowledged.
//!
//! Unlike consensus, broadcast needs no assumption about timing or the order of arrivals. To show that each listed
//! assumption is necessary, the checker also runs without it. The checker must then find an infinite execution (a lasso)
//! in which some member never delivers some message.

use super::{BroadcastModel, Limits};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Liveness, Pattern, Scope};

/// The maximum number of states to search in a configuration that is expected to violate liveness. The checker must find
/// the violation within this limit.
const LASSO_SEARCH_STATES: usize = 60_000;

/// The name of the liveness property.
pub const DELIVERED: &str = "every member delivers every message";

/// Returns the liveness property: from any state with an undelivered message, the group eventually reaches a state where
/// every member has delivered every message. The simulation checks the same property.
pub(crate) fn eventual_delivery() -> Liveness<BroadcastModel> {
    // The model never fires the repair timer of a member outside `Limits::repairers`. `assume_held_back` makes the
    // checker include the executions in which such a timer stays armed forever. By default, the checker would skip those
    // executions as incomplete, and could miss a violation.
    // Repairs that repeat before a sync exceed the bound on waiting promises, which counts no progress.
    let repairs = Liveness::default()
        .losses(0)
        .assume_within_bounds()
        .assume_held_back(Pattern::timers_of("Repair"));
    repairs.leads_to(
        DELIVERED,
        |state, _: &BroadcastModel| !state.clients().all_delivered(),
        |state, _| state.clients().all_delivered(),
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

/// Returns the models whose liveness is checked in `scope`.
pub fn scope(scope: Scope) -> Vec<BroadcastModel> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].into_iter().flatten().collect(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits, liveness)| BroadcastModel::new(name, limits).with_liveness(liveness))
        .collect()
}

type Named = (&'static str, Limits, Liveness<BroadcastModel>);

fn two_members(crashing: u32) -> Limits {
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
            two_members(2),
            eventual_delivery()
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
                ..two_members(1)
            },
            eventual_delivery()
                .without("disks that sync", DELIVERED, Pattern::syncs(), none)
                .without("batches that arrive", DELIVERED, arrive("Update"), none),
        ),
        (
            "every retransmission may be lost",
            two_members(1),
            eventual_delivery()
                .lossy(Pattern::deliveries())
                .fair(Pattern::deliveries(), Fairness::Weak)
                .must_fail(LASSO_SEARCH_STATES),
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
        eventual_delivery()
            .lossy(to_third)
            .fair(sender, Fairness::None)
            .without("repair timers that fire", DELIVERED, timers, Fairness::None),
    )]
}

fn deep() -> Vec<Named> {
    let limits = Limits {
        broadcasts: vec![1, 1],
        crashing: vec![1, 2],
        ..two_members(1)
    };
    vec![(
        "two members, a question and its answer, losses without limit, one that crashes",
        limits,
        eventual_delivery().lossy(Pattern::deliveries()),
    )]
}
