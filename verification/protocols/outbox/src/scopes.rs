//! The configurations in which the outbox is checked.

use crate::OutboxModel;
use crate::limits::{Limits, Progress};
use crate::properties::{AHEAD, ALL_RELEASED, CONCURRENT, FULL, OVERLAP, REPEATED, SEVERAL};
use quorate_machine::NodeId;
use quorate_model::{LivenessCheck, Scope, liveness_checks};

/// The configurations for safety.
pub fn scope(scope: Scope) -> Vec<OutboxModel> {
    let quick = vec![
        ("one replica", one_replica()),
        ("a crash", crashing(1, one_replica())),
        ("two replicas", two_replicas(2)),
        ("two sources", two_sources(1)),
    ];
    let ci = vec![
        ("two crashes", crashing(2, one_replica())),
        ("two replicas and a crash", crashing(1, two_replicas(2))),
        ("both directions", crashing(1, both_directions(1))),
        ("two replicas and three items", two_replicas(3)),
        ("two sources and a crash", crashing(1, two_sources(1))),
        ("a lost disk", lost_disk()),
    ];
    let deep = vec![("both directions with two items", both_directions(2))];
    models(scope, quick, ci, deep)
}

/// The configurations for liveness. Their networks have room for all messages, so that no run is cut off.
pub fn liveness(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    let backoff = Limits {
        items: 2,
        pauses: (1, 4),
        failures: 1,
        crashes: 1,
        progress: Progress::CompleteWithWitnesses,
        ..Limits::default()
    };
    let oversized = Limits {
        sizes: vec![1, 4, 1],
        ..Limits::default()
    };
    let absent = |items| Limits {
        progress: Progress::Without(NodeId(2)),
        ..crashing(1, two_replicas(items))
    };
    let quick = vec![
        ("losses and a crash", backoff),
        ("an item larger than the outbox", oversized),
        ("a replica stays down", absent(1)),
    ];
    let ci = vec![
        ("a full outbox and a crash", crashing(1, Limits::default())),
        ("both directions", both_directions(1)),
    ];
    let deep = vec![("a replica stays down, with two items", absent(2))];
    let mut all = models(scope, quick, ci, deep);
    for model in &mut all {
        model.limits.in_flight = 16;
        model.limits.unsynced = 4;
        model.limits.reaches = &[];
        model.bounds = model.limits.bounds();
    }
    liveness_checks(all)
}

type Named = Vec<(&'static str, Limits)>;

fn models(scope: Scope, quick: Named, ci: Named, deep: Named) -> Vec<OutboxModel> {
    let named = match scope {
        Scope::Quick => quick,
        Scope::Ci => [quick, ci].concat(),
        Scope::Deep => deep,
    };
    let named = named.into_iter();
    Vec::from_iter(named.map(|(name, limits)| OutboxModel::new(name, limits)))
}

fn crashing(crashes: u8, limits: Limits) -> Limits {
    Limits {
        crashes,
        reaches: &[ALL_RELEASED, REPEATED],
        ..limits
    }
}

/// The third item fits the bytes of the outbox but not its number of items, and the fourth does not fit the bytes.
fn one_replica() -> Limits {
    Limits {
        items: 4,
        sizes: vec![1, 1, 1, 3],
        failures: 1,
        duplications: 1,
        in_flight: 3,
        reaches: &[ALL_RELEASED, FULL, SEVERAL, OVERLAP],
        ..Limits::default()
    }
}

/// Each item needs a batch of its own.
fn two_replicas(items: u64) -> Limits {
    Limits {
        links: vec![(1, 2), (1, 3)],
        items,
        batch_bytes: 1,
        in_flight: 3,
        reaches: &[ALL_RELEASED, AHEAD],
        ..Limits::default()
    }
}

fn two_sources(items: u64) -> Limits {
    Limits {
        links: vec![(1, 3), (2, 3)],
        items,
        in_flight: 3,
        reaches: &[ALL_RELEASED, CONCURRENT],
        ..Limits::default()
    }
}

/// Both roles of a node share one record of its progress.
fn both_directions(items: u64) -> Limits {
    Limits {
        links: vec![(1, 2), (2, 1)],
        ..two_sources(items)
    }
}

/// A node whose disk is lost never returns under its name.
fn lost_disk() -> Limits {
    Limits {
        lost_disks: 1,
        failures: 1,
        ..two_replicas(2)
    }
}
