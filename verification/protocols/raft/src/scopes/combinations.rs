//! Configurations that combine a feature, such as leases, with a fault, such as a lost disk. They cover the
//! combinations that the other configurations of the scope `ci` miss.
//!
//! `check --gaps` lists the combinations that are still missing. A configuration uses two nodes whenever two can exercise
//! every kind of step of its feature. A third node would multiply the number of states by a hundred or more.

use super::{PART_BYTES, base, changing, no_clients, one_member_behind};
use crate::{Limits, Op};

pub(super) fn all() -> Vec<(&'static str, Limits)> {
    let lease = Limits {
        leases: 1,
        in_flight: 1,
        ..no_clients()
    };
    let every_fault = Limits {
        nodes: 2,
        terms: 1,
        candidates: 1,
        in_flight: 1,
        crashes: 1,
        duplications: 1,
        lost_disks: 1,
        ..base()
    };
    vec![
        (
            "a lease and a crash",
            Limits {
                crashes: 1,
                ..lease.clone()
            },
        ),
        (
            "a lease and a lost disk",
            Limits {
                lost_disks: 1,
                ..lease
            },
        ),
        (
            "a pair, a read under a lease, and every fault",
            Limits {
                leases: 1,
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..every_fault.clone()
            },
        ),
        (
            "a pair, expiring sessions, and every fault",
            Limits {
                entries: 5,
                open_sessions: true,
                scripts: vec![vec![Op::Open, Op::Append(1)], vec![Op::Open, Op::Append(2)]],
                ..every_fault.clone()
            },
        ),
        (
            "a pair, a hand-over, a duplicate and a lost disk",
            Limits {
                terms: 2,
                entries: 2,
                crashes: 0,
                hand_overs: 1,
                pre_vote: true,
                check_quorum: true,
                scripts: Vec::new(),
                ..every_fault
            },
        ),
        (
            "a third member, a duplicate and a lost disk",
            Limits {
                terms: 1,
                candidates: 1,
                gives_up: true,
                duplications: 1,
                lost_disks: 1,
                ..changing(2, 1, &[1, 2, 3])
            },
        ),
        (
            "a snapshot of two parts and a lost disk",
            Limits {
                snapshots: 1,
                part_bytes: PART_BYTES,
                scripts: vec![Vec::new()],
                candidates: 1,
                lost_disks: 1,
                ..one_member_behind(3)
            },
        ),
    ]
}
