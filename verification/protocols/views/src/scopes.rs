//! The bounds within which membership changes are checked.

use crate::{Member, notes, view};
use quorate_model::{Bounds, Fairness, Pattern, Scenario, Scope};

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<Scenario<Member>> {
    let quick = quick().into_iter();
    match scope {
        Scope::Quick => quick.collect(),
        Scope::Ci => quick.chain(ci()).collect(),
        Scope::Deep => deep(),
    }
}

/// The configurations for liveness. A full network cuts a run off here, so it needs room for all messages of a change,
/// and timers must wait until earlier messages have arrived.
pub fn liveness() -> Vec<Scenario<Member>> {
    let timely = |name, founders, members: &[u32], made, losses| {
        let bounds = Bounds {
            in_flight: 12,
            unsynced: 4,
            ..bounds()
        };
        let scenario = notes(name, founders, vec![view(1, members)], made, bounds);
        // A timer is due only between the retransmissions of others, so weak fairness would let it starve.
        let scenario = scenario.fair(Pattern::timers(), Fairness::Strong);
        scenario.copies(1).losses(losses).with_liveness(|liveness| {
            let described = "timers fire only when nothing is in flight";
            liveness.timely(described, 0, |moment| moment.is_quiet())
        })
    };
    vec![
        timely("a member leaves", &[1, 2, 3], &[1, 2], &[], 0),
        timely("a second member, a note and a loss", &[1], &[1, 2], &[1], 1),
    ]
}

fn bounds() -> Bounds {
    Bounds {
        in_flight: 1,
        unsynced: 1,
        crashes: 0,
        duplications: 0,
        ..Bounds::default()
    }
}

fn a_crash() -> Bounds {
    Bounds {
        crashes: 1,
        ..bounds()
    }
}

fn quick() -> Vec<Scenario<Member>> {
    let left = vec![view(1, &[1, 2])];
    vec![notes("a member leaves", &[1, 2, 3], left, &[1], bounds())]
}

fn ci() -> Vec<Scenario<Member>> {
    let (left, added) = (vec![view(1, &[1, 2])], vec![view(1, &[1, 2, 3])]);
    vec![
        notes(
            "a member leaves, and a crash",
            &[1, 2, 3],
            left,
            &[1],
            a_crash(),
        ),
        notes("a member is added", &[1, 2], added, &[1], bounds()),
        notes(
            "a member leaves, and a duplicate",
            &[1, 2, 3],
            vec![view(1, &[1, 2])],
            &[1],
            Bounds {
                duplications: 1,
                ..bounds()
            },
        )
        .copies(1),
    ]
}

fn deep() -> Vec<Scenario<Member>> {
    let (added, replaced) = (vec![view(1, &[1, 2, 3])], vec![view(1, &[1, 2, 4])]);
    let returns = vec![view(1, &[1, 2]), view(2, &[1, 2, 3])];
    vec![
        notes(
            "a member is added, and a crash",
            &[1, 2],
            added,
            &[1],
            a_crash(),
        ),
        notes(
            "one of three members is replaced",
            &[1, 2, 3],
            replaced,
            &[1],
            bounds(),
        ),
        notes(
            "a member leaves and comes back",
            &[1, 2, 3],
            returns,
            &[1],
            bounds(),
        ),
    ]
}
