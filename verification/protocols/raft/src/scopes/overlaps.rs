//! Configurations in which every two of Raft's features are in progress at the same time.
//!
//! Each configuration lists its features, and must reach an overlap of every two. `check --gaps` reports a pair that no
//! list has. The configurations have one message in flight, because a second multiplies the number of states.

use super::{base, changing, no_clients, production};
use crate::features::{
    CHANGE, CRASH, HAND_OVER, LEASE, PRE_VOTE, READ, SECOND_TERM, SNAPSHOT, TWO_UNSYNCED, WRITE,
};
use crate::{Limits, Op, RaftModel};
use quorate_check::overlaps;
use quorate_model::Scope;

pub(super) fn scope(scope: Scope) -> Vec<RaftModel> {
    if scope != Scope::Ci {
        return Vec::new();
    }
    let groups = [changes(), hand_overs(), leases(), pre_votes()];
    groups.into_iter().flatten().collect()
}

fn model(name: &str, limits: Limits) -> RaftModel {
    let limits = Limits {
        in_flight: 1,
        ..limits
    };
    RaftModel::new(format!("overlap of {name}"), limits)
}

fn writer_and_reader() -> Vec<Vec<Op>> {
    vec![vec![Op::Append(1)], vec![Op::Read]]
}

fn write_then_read() -> Vec<Vec<Op>> {
    vec![vec![Op::Append(1), Op::Read]]
}

fn changes() -> Vec<RaftModel> {
    let removal = Limits {
        entries: 4,
        candidates: 1,
        ..changing(3, 0, &[1, 2])
    };
    vec![
        model(
            "a removal, a write, a read and a crash",
            Limits {
                terms: 1,
                crashes: 1,
                unsynced: 2,
                scripts: writer_and_reader(),
                ..removal.clone()
            },
        )
        .with_properties(|| overlaps(&[CHANGE, WRITE, READ, CRASH, TWO_UNSYNCED])),
        model(
            "a removal, a hand-over, a snapshot and a crash",
            Limits {
                hand_overs: 1,
                snapshots: 1,
                crashes: 1,
                ..removal.clone()
            },
        )
        .with_properties(|| overlaps(&[CHANGE, HAND_OVER, SNAPSHOT, SECOND_TERM, CRASH])),
        model(
            "a removal, a lease and a rival",
            Limits {
                leases: 1,
                candidates: 2,
                ..removal
            },
        )
        .with_properties(|| overlaps(&[CHANGE, LEASE, SECOND_TERM])),
        model(
            "a new member and a read under a lease",
            Limits {
                terms: 1,
                candidates: 1,
                leases: 1,
                scripts: write_then_read(),
                ..changing(2, 1, &[1, 2, 3])
            },
        )
        .with_properties(|| overlaps(&[CHANGE, LEASE, READ])),
    ]
}

fn hand_overs() -> Vec<RaftModel> {
    let hand_over = Limits {
        hand_overs: 1,
        candidates: 1,
        ..base()
    };
    vec![
        model(
            "a hand-over, a write and a snapshot",
            Limits {
                snapshots: 1,
                unsynced: 2,
                ..hand_over.clone()
            },
        )
        .with_properties(|| overlaps(&[HAND_OVER, WRITE, SNAPSHOT, SECOND_TERM, TWO_UNSYNCED])),
        model(
            "a hand-over, a write and a read",
            Limits {
                scripts: writer_and_reader(),
                ..hand_over.clone()
            },
        )
        .with_properties(|| overlaps(&[HAND_OVER, WRITE, READ, SECOND_TERM])),
        model(
            "a hand-over, a write and a lease",
            Limits {
                leases: 1,
                ..hand_over
            },
        )
        .with_properties(|| overlaps(&[HAND_OVER, WRITE, LEASE])),
    ]
}

fn leases() -> Vec<RaftModel> {
    let lease = Limits {
        leases: 1,
        ..no_clients()
    };
    vec![
        model(
            "a lease, a rival and a crash",
            Limits {
                crashes: 1,
                unsynced: 2,
                ..lease.clone()
            },
        )
        .with_properties(|| overlaps(&[LEASE, SECOND_TERM, CRASH, TWO_UNSYNCED])),
        model(
            "a lease, a read and a snapshot",
            Limits {
                terms: 1,
                candidates: 1,
                snapshots: 1,
                scripts: write_then_read(),
                ..lease
            },
        )
        .with_properties(|| overlaps(&[LEASE, READ, SNAPSHOT])),
    ]
}

/// Pre-votes add many states. So a configuration has few other features, or only two nodes.
fn pre_votes() -> Vec<RaftModel> {
    let elections = Limits {
        entries: 2,
        scripts: Vec::new(),
        ..production()
    };
    vec![
        model(
            "pre-votes, a write and a read in a pair",
            Limits {
                nodes: 2,
                unsynced: 2,
                scripts: writer_and_reader(),
                ..production()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, WRITE, READ, TWO_UNSYNCED])),
        model(
            "pre-votes and the removal of a pair's leader",
            Limits {
                nodes: 2,
                entries: 4,
                changes: vec![vec![2]],
                ..elections.clone()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, CHANGE, HAND_OVER])),
        model(
            "pre-votes and a removal",
            Limits {
                entries: 4,
                changes: vec![vec![1, 2]],
                ..elections.clone()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, CHANGE])),
        model(
            "pre-votes and a hand-over",
            Limits {
                hand_overs: 1,
                ..elections.clone()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, HAND_OVER, SECOND_TERM])),
        model(
            "pre-votes and a lease",
            Limits {
                leases: 1,
                ..elections.clone()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, LEASE])),
        model(
            "pre-votes and a snapshot",
            Limits {
                snapshots: 1,
                ..elections.clone()
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, SNAPSHOT])),
        model(
            "pre-votes and a crash",
            Limits {
                crashes: 1,
                ..elections
            },
        )
        .with_properties(|| overlaps(&[PRE_VOTE, CRASH])),
    ]
}
