//! The configurations in which SWIM is checked.

use crate::liveness::Timing;
use crate::properties::{CONFIRMED, DEATH, NACK, OVERTAKEN, REFUTED, RELAYED, STALE, STRAINED};
use crate::{Limits, SwimModel};
use quorate_model::{LivenessCheck, Scope, liveness_checks};

/// The configurations for safety.
pub fn scope(scope: Scope) -> Vec<SwimModel> {
    let two = |phases| Limits {
        phases: Some(phases),
        crashes: 1,
        steps_during_sync: true,
        reaches: &[DEATH, REFUTED],
        ..Limits::of(2)
    };
    let restored = |phases| Limits {
        phases: Some(phases),
        probers: &[1],
        crashers: 1,
        lost_disks: 1,
        last_disk: 5,
        reaches: &[DEATH, OVERTAKEN],
        ..Limits::of(2)
    };
    let three = |phases, probers| Limits {
        phases: Some(phases),
        probers,
        reaches: &[DEATH, REFUTED, RELAYED, NACK, STRAINED],
        ..Limits::of(3)
    };
    let gossip = |limits: Limits| limits.tuned(|tuning| tuning.fanout = 2);
    let removal = Limits {
        removes: true,
        in_flight: 1,
        reaches: &[STALE],
        ..three(4, &[1, 2])
    };
    let confirmation = Limits {
        in_flight: 1,
        reaches: &[CONFIRMED, DEATH],
        ..three(6, &[2, 3])
    };
    let faults = Limits {
        crashers: 1,
        removes: true,
        in_flight: 1,
        reaches: &[RELAYED, NACK],
        ..gossip(three(2, &[1]))
    };
    let quick = [
        ("two members and a crash", two(4)),
        ("a restored member", restored(4)),
        ("three members and one prober", three(5, &[1])),
        ("a member is removed", removal),
    ];
    let ci = [
        ("two members confirm a suspicion", confirmation),
        ("two members and five phases", two(5)),
        (
            "three members and a crash",
            Limits {
                crashes: 1,
                ..faults.clone()
            },
        ),
        (
            "three members and a duplicate",
            Limits {
                duplications: 1,
                ..faults.clone()
            },
        ),
        (
            "three members and a lost disk",
            Limits {
                lost_disks: 1,
                ..faults
            },
        ),
        (
            "gossip and a duplicate",
            gossip(Limits {
                duplications: 1,
                crashes: 0,
                ..two(4)
            }),
        ),
    ];
    let deep = [
        ("two members and seven phases", two(7)),
        ("three members that all probe", three(4, &[1, 2, 3])),
    ];
    select(scope, quick, ci, deep)
}

/// The configurations for liveness. Without rumors, convergence rests on the probes alone.
pub fn liveness(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    let timed = |nodes, untimely, losses| Limits {
        in_flight: 12,
        timing: Some(Timing {
            untimely,
            losses,
            has_broken_link: false,
        }),
        ..Limits::of(nodes).tuned(|tuning| tuning.strain_max = 0)
    };
    let silent = |limits: Limits| limits.tuned(|tuning| tuning.retransmissions = 0);
    let crash = |limits: Limits| Limits {
        crashes: 1,
        crashers: 1,
        ..limits
    };
    let broken_link = Limits {
        timing: Some(Timing {
            has_broken_link: true,
            ..Timing::default()
        }),
        ..silent(timed(3, 0, 0))
    };
    let lively = |limits: Limits| {
        limits.tuned(|tuning| {
            tuning.fanout = 2;
            tuning.extra_probes = true;
            tuning.strain_max = 1;
        })
    };
    let quick = [
        ("two members and a crash", crash(timed(2, 0, 1))),
        ("two members and a partition", silent(timed(2, 0, 6))),
        ("a broken link", broken_link),
    ];
    let ci = [
        ("three members and a crash", crash(silent(timed(3, 0, 0)))),
        ("gossip and early timers", lively(timed(2, 3, 0))),
    ];
    let deep = [
        ("three members and early timers", silent(timed(3, 2, 0))),
        ("three members, rumors and a crash", crash(timed(3, 0, 0))),
    ];
    liveness_checks(select(scope, quick, ci, deep))
}

type Named = (&'static str, Limits);

fn select(
    scope: Scope,
    quick: impl IntoIterator<Item = Named>,
    ci: impl IntoIterator<Item = Named>,
    deep: impl IntoIterator<Item = Named>,
) -> Vec<SwimModel> {
    let model = |(name, limits)| SwimModel::new(name, limits);
    match scope {
        Scope::Quick => quick.into_iter().map(model).collect(),
        Scope::Ci => quick.into_iter().chain(ci).map(model).collect(),
        Scope::Deep => deep.into_iter().map(model).collect(),
    }
}
