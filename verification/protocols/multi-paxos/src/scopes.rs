//! The configurations in which the safety of Multi-Paxos is checked. Each has one subject, because states multiply.

use crate::past::{BEHIND, Disk, FIVE_RIVALS, GAP, LAGGING, OFFSETS, OUTDATED, RIVALS};
use crate::properties::{
    AHEAD, CAUGHT_UP, NO_OP, OUT_OF_ORDER, PAGES, RECOVERED, REPAIRED, TWO_LEADERS,
};
use crate::{Limits, MultiPaxosModel};
use quorate_model::Repairs::{FromAnyCopy, FromIntactPeers};
use quorate_model::Scope;
use quorate_verify_consensus::Op::{Append, Open, Read};
use quorate_verify_consensus::{Limits as Shared, Op};

/// Three nodes with these clients.
fn clients(scripts: &[&[Op]]) -> Shared {
    let scripts = scripts.iter().map(|script| script.to_vec());
    Shared::default().entries(4).scripts(scripts.collect())
}

/// One more ballot after those that have written `past`.
fn after(past: &'static [Disk], shared: Shared) -> Limits {
    let promised = past.iter().map(|(promised, ..)| *promised).max();
    let shared = shared.nodes(past.len() as u32);
    Limits {
        past,
        ..Limits::new(promised.unwrap_or_default() + 1, shared)
    }
}

impl Limits {
    fn reaching(self, reaches: &'static [&'static str]) -> Self {
        Limits { reaches, ..self }
    }

    fn with_heartbeats(mut self) -> Self {
        self.heartbeats = true;
        self
    }

    fn with_stable_leaders(mut self) -> Self {
        self.stable = true;
        self
    }

    fn with_late_answers(mut self) -> Self {
        self.late_answers = true;
        self
    }
}

fn models<const N: usize>(all: [(&str, Limits); N]) -> Vec<MultiPaxosModel> {
    Vec::from(all.map(|(name, limits)| MultiPaxosModel::new(name, limits)))
}

fn none() -> Shared {
    clients(&[])
}

fn write() -> Shared {
    clients(&[&[Append(1)]])
}

fn two_writes() -> Shared {
    clients(&[&[Append(1)], &[Append(2)]])
}

/// One snapshot in two parts.
fn snapshot() -> Shared {
    none().snapshots(1).part_bytes(30)
}

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<MultiPaxosModel> {
    let mut all = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci(), combinations()]
            .into_iter()
            .flatten()
            .collect(),
        Scope::Deep => deep(),
    };
    all.extend((scope != Scope::Deep).then(early_answers));
    all.extend(damage(scope));
    all
}

/// A member executes the first write while the second is not durable, and the leader answers a read in between.
fn early_answers() -> MultiPaxosModel {
    let shared = clients(&[&[Append(1)], &[Append(2)], &[Read]]);
    let limits = Limits::new(1, shared.in_flight(1).unsynced(2));
    MultiPaxosModel::new("answers and two unsynced batches", limits).answering_early()
}

fn quick() -> Vec<MultiPaxosModel> {
    let out_of_order = Limits::new(1, two_writes()).reaching(&[OUT_OF_ORDER, AHEAD, REPAIRED]);
    models([
        ("slots out of order", out_of_order),
        (
            "two ballots",
            Limits::new(2, write()).reaching(&[TWO_LEADERS, RECOVERED]),
        ),
        ("a crash", Limits::new(1, write().crashes(1))),
        (
            "two ballots, a crash and one message in flight",
            Limits::new(2, write().crashes(1).in_flight(1)).reaching(&[TWO_LEADERS, RECOVERED]),
        ),
        (
            "a gap",
            after(GAP, none().in_flight(1)).reaching(&[NO_OP, PAGES, RECOVERED]),
        ),
        ("votes of two ballots", after(RIVALS, write())),
        (
            "a leader behind the chosen prefix",
            after(OUTDATED, none()).reaching(&[CAUGHT_UP]),
        ),
        ("a lost disk", Limits::new(1, write().lost_disks(1))),
    ])
}

fn ci() -> Vec<MultiPaxosModel> {
    let read = clients(&[&[Append(1), Read]]);
    let again = Limits::new(3, write().nodes(2).crashes(1)).with_late_answers();
    let learners = after(RIVALS, none())
        .with_heartbeats()
        .reaching(&[CAUGHT_UP]);
    models([
        (
            "two ballots and two clients",
            Limits::new(2, two_writes().in_flight(1)),
        ),
        ("two ballots and a read", Limits::new(2, read)),
        (
            "two ballots and a crash",
            Limits::new(2, write().crashes(1)),
        ),
        (
            "two ballots and a lost disk",
            Limits::new(2, write().lost_disks(1)),
        ),
        ("a second ballot of one member", again),
        ("a command during recovery", after(BEHIND, write())),
        ("logs of unequal offsets", after(OFFSETS, write())),
        ("a learner with an outdated vote", learners),
        ("five members", after(FIVE_RIVALS, none())),
        ("a retry", Limits::new(1, write().retries(1))),
        (
            "a snapshot for a lagging member",
            after(LAGGING, snapshot()),
        ),
        ("a candidate behind a snapshot", after(BEHIND, snapshot())),
    ])
}

/// Each feature with each fault.
fn combinations() -> Vec<MultiPaxosModel> {
    let faults = [
        ("a crash", 1, 0, 0),
        ("a duplicate", 0, 1, 0),
        ("a lost disk", 0, 0, 1),
    ];
    let all = faults
        .into_iter()
        .flat_map(|(fault, crashes, duplications, lost_disks)| {
            let faulty = |shared: Shared| {
                let shared = shared.crashes(crashes).duplications(duplications);
                shared.lost_disks(lost_disks)
            };
            let sessions = clients(&[&[Open, Append(1), Read], &[Open]]).open_sessions(true);
            let stable = Limits::new(2, faulty(none().nodes(2))).with_stable_leaders();
            let features = [
                ("sessions", Limits::new(1, faulty(sessions.nodes(2)))),
                ("stable leaders", stable.with_heartbeats()),
                ("a snapshot", after(LAGGING, faulty(snapshot()))),
            ];
            features
                .map(|(name, limits)| MultiPaxosModel::new(format!("{name} and {fault}"), limits))
        });
    all.collect()
}

fn deep() -> Vec<MultiPaxosModel> {
    let stable = Limits::new(2, none()).with_stable_leaders();
    let faults = snapshot().in_flight(1).crashes(1).lost_disks(1);
    models([
        ("three ballots", Limits::new(3, two_writes().in_flight(1))),
        (
            "a gap from the start",
            Limits::new(2, two_writes()).reaching(&[NO_OP, OUT_OF_ORDER]),
        ),
        ("stable leaders among three", stable.with_heartbeats()),
        (
            "a snapshot, a crash and a lost disk",
            after(LAGGING, faults),
        ),
    ])
}

/// Configurations in which records are damaged. Each such record multiplies the states by the number of steps on all disks.
fn damage(scope: Scope) -> Vec<MultiPaxosModel> {
    let command = |ballots| Limits::new(ballots, write().in_flight(1));
    let rivals = after(RIVALS, none().in_flight(1));
    let lagging = after(LAGGING, snapshot().in_flight(1));
    let all = match scope {
        Scope::Quick | Scope::Ci => vec![
            (
                "a command and two damaged records",
                command(1),
                2,
                FromAnyCopy,
            ),
            (
                "votes of two ballots and two damaged records",
                rivals,
                2,
                FromIntactPeers,
            ),
        ],
        Scope::Deep => vec![
            (
                "a command and three damaged records",
                command(1),
                3,
                FromAnyCopy,
            ),
            (
                "two ballots and a damaged record",
                command(2),
                1,
                FromAnyCopy,
            ),
            ("a snapshot and a damaged record", lagging, 1, FromAnyCopy),
        ],
    };
    let models = all.into_iter().map(|(name, limits, records, repairs)| {
        MultiPaxosModel::new(name, limits).damaging_records(records, repairs)
    });
    models.collect()
}
