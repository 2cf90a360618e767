//! Configurations in which records on disk are damaged and must be repaired.
//!
//! These configurations keep their other bounds small, because damage adds many states. The checker tries damaging the
//! records of every stored step on every disk. So each allowed damage multiplies the number of states by the number of
//! stored steps.

use super::{base, changing, no_clients, one_member_behind};
use crate::{Limits, RaftModel};
use quorate_model::Repairs::{FromAnyCopy, FromIntactPeers};
use quorate_model::Scope;

pub(super) fn scope(scope: Scope) -> Vec<RaftModel> {
    let one_leader = |limits| Limits {
        terms: 1,
        candidates: 1,
        in_flight: 1,
        ..limits
    };
    let rivals = Limits {
        terms: 1,
        in_flight: 1,
        ..no_clients()
    };
    let two_leaders = Limits {
        in_flight: 1,
        ..no_clients()
    };
    let snapshot = Limits {
        snapshots: 1,
        candidates: 1,
        in_flight: 1,
        ..one_member_behind(4)
    };
    let change = Limits {
        terms: 1,
        candidates: 1,
        ..changing(2, 1, &[1, 3])
    };
    let all = match scope {
        Scope::Quick | Scope::Ci => vec![
            (
                "rivals, a crash and a damaged record",
                Limits {
                    crashes: 1,
                    ..rivals
                },
                1,
                FromAnyCopy,
            ),
            (
                "a command and two damaged records",
                one_leader(base()),
                2,
                FromAnyCopy,
            ),
            (
                "three damaged records",
                one_leader(no_clients()),
                3,
                FromAnyCopy,
            ),
            (
                "a snapshot and a damaged record",
                snapshot,
                1,
                FromIntactPeers,
            ),
            (
                "a change of members and a damaged record",
                change,
                1,
                FromIntactPeers,
            ),
        ],
        Scope::Deep => vec![
            ("rivals and two damaged records", rivals, 2, FromAnyCopy),
            (
                "a command and three damaged records",
                one_leader(base()),
                3,
                FromAnyCopy,
            ),
            (
                "two leaders and a damaged record",
                two_leaders,
                1,
                FromAnyCopy,
            ),
        ],
    };
    let models = all.into_iter().map(|(name, limits, records, repairs)| {
        RaftModel::new(name, limits).damaging_records(records, repairs)
    });
    models.collect()
}
