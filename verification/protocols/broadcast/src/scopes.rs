//! The bounds within which causal broadcast is checked.

use super::{BroadcastModel, Limits};
use crate::features::{BATCH, CONSUMPTION, CRASH, Feature, HELD_BACK, REPAIR, TWO_UNSYNCED};
use quorate_model::Scope;

/// Returns the models whose safety is checked in `scope`. Each model targets one feature of the protocol, with bounds
/// that are wide enough to expose bugs in that feature.
///
/// All configurations reorder and lose messages. Crashes, retransmission ("repair") and duplication are enabled only in
/// the configurations that target them.
pub fn scope(scope: Scope) -> Vec<BroadcastModel> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].concat(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits)| BroadcastModel::new(name, limits))
        .chain(overlaps(scope))
        .collect()
}

fn quick() -> Vec<(&'static str, Limits)> {
    vec![
        ("a question and its answer", Limits::default()),
        (
            "two members, batches and a full window",
            Limits {
                broadcasts: vec![3, 0],
                batch: 2,
                in_flight: 2,
                consumers: vec![1, 2],
                ..Limits::default()
            },
        ),
        (
            "two members, repair and a crash",
            Limits {
                broadcasts: vec![1, 1],
                repairers: vec![1, 2],
                crashes: 1,
                crashing: vec![1],
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "a lost disk",
            Limits {
                broadcasts: vec![1, 1, 0],
                lost_disks: 1,
                crashing: vec![2],
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "two members, everything consumed and collected, a lost disk",
            Limits {
                broadcasts: vec![1, 1],
                consumers: vec![1, 2],
                repairers: vec![1],
                lost_disks: 1,
                crashing: vec![2],
                in_flight: 1,
                ..Limits::default()
            },
        ),
        (
            "a message outlives its sender",
            Limits {
                broadcasts: vec![1, 0, 0],
                repairers: vec![2],
                crashes: 1,
                crashing: vec![1],
                in_flight: 2,
                ..Limits::default()
            },
        ),
    ]
}

fn ci() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "concurrent messages",
            Limits {
                replies: false,
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "a duplicate",
            Limits {
                duplications: 1,
                ..Limits::default()
            },
        ),
        (
            "a question, its answer and a crash",
            Limits {
                crashes: 1,
                crashing: vec![2],
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "two members, everything consumed and collected, a crash",
            Limits {
                broadcasts: vec![2, 0],
                consumers: vec![1, 2],
                repairers: vec![1],
                crashes: 1,
                crashing: vec![2],
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "two members, repair, consumers and a duplicate",
            Limits {
                broadcasts: vec![1, 1],
                consumers: vec![1, 2],
                repairers: vec![1],
                duplications: 1,
                in_flight: 1,
                ..Limits::default()
            },
        ),
    ]
}

/// Returns the configurations in which every two features are in progress at the same time.
fn overlaps(scope: Scope) -> Vec<BroadcastModel> {
    if scope != Scope::Ci {
        return Vec::new();
    }
    let model = |name: &str, overlapping: &'static [Feature], limits| BroadcastModel {
        overlapping,
        ..BroadcastModel::new(
            format!("overlap of {name}"),
            Limits {
                in_flight: 1,
                ..limits
            },
        )
    };
    let reply = Limits {
        broadcasts: vec![2, 1, 0],
        consumers: vec![2],
        waiting: 6,
        ..Limits::default()
    };
    let batched = Limits {
        together: 2,
        batch: 2,
        crashes: 1,
        crashing: vec![1],
        ..reply.clone()
    };
    vec![
        model(
            "a batch, a reply, a consumer and a crash",
            &[BATCH, HELD_BACK, REPAIR, CONSUMPTION, CRASH],
            batched.clone(),
        ),
        model(
            "unsynced writes, a reply and a consumer",
            &[TWO_UNSYNCED, HELD_BACK, CONSUMPTION],
            Limits {
                unsynced: 2,
                ..reply
            },
        ),
        model(
            "unsynced writes, a batch, repair and a crash",
            &[TWO_UNSYNCED, BATCH, REPAIR, CRASH],
            Limits {
                broadcasts: vec![3, 0],
                consumers: Vec::new(),
                window: 3,
                repairers: vec![1],
                crashing: vec![1, 2],
                unsynced: 2,
                ..batched
            },
        ),
    ]
}

fn deep() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "a question, its answer, repair and a crash",
            Limits {
                repairers: vec![1],
                crashes: 1,
                crashing: vec![2],
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "three concurrent messages",
            Limits {
                broadcasts: vec![1, 1, 1],
                replies: false,
                in_flight: 2,
                ..Limits::default()
            },
        ),
        (
            "a message outlives its sender, everybody repairs and may crash",
            Limits {
                broadcasts: vec![1, 0, 0],
                repairers: vec![1, 2, 3],
                crashes: 1,
                crashing: vec![1, 2, 3],
                in_flight: 2,
                ..Limits::default()
            },
        ),
    ]
}
