//! The configurations of the safety model.

use crate::safety::{RIVALS, SYNCHRONIZED, TWO_EPOCHS, TWO_LEADERS};
use crate::{Disks, ZabLimits};
use quorate_model::Repairs::{FromAnyCopy, FromIntactPeers};
use quorate_model::Scope;
use quorate_verify_consensus::{Limits, Model, Op};

/// The configurations of a scope.
pub fn scope(scope: Scope) -> Vec<Model<ZabLimits>> {
    let mut all = match scope {
        Scope::Quick => quick(),
        Scope::Ci => quick().into_iter().chain(ci()).collect(),
        Scope::Deep => deep(),
    };
    all.extend((scope != Scope::Deep).then(early_answers));
    all.extend(damage(scope));
    all
}

/// A node applies the first write while the second is not durable. A third client that reads would need millions of states.
fn early_answers() -> Model<ZabLimits> {
    let limits = ZabLimits::new(two_clients().unsynced(2));
    Model::new("answers and two unsynced batches", limits).answering_early()
}

fn script(operations: &[Op]) -> Limits {
    Limits::default().scripts(vec![operations.to_vec()])
}

/// One client that appends `writes` digits.
fn writes(writes: u8) -> Limits {
    script(&Vec::from_iter((1..=writes).map(Op::Append)))
}

fn two_clients() -> Limits {
    Limits::default().scripts(vec![vec![Op::Append(1)], vec![Op::Append(2)]])
}

fn write_and_read() -> Limits {
    script(&[Op::Append(1), Op::Read])
}

/// Any node may win an election.
fn elections(shared: Limits) -> ZabLimits {
    ZabLimits {
        elects: true,
        ..rivals(shared).led_by(&[&[1, 2, 3, 4]]).waiting()
    }
}

/// `n1` and `n3` try to lead the same epoch.
fn rivals(shared: Limits) -> ZabLimits {
    ZabLimits::new(shared).led_by(&[&[1, 3]]).reaching(RIVALS)
}

/// `n1` leads from disks that have diverged.
fn diverged(disks: Disks, shared: Limits) -> ZabLimits {
    ZabLimits {
        disks,
        ..ZabLimits::new(shared).reaching(SYNCHRONIZED)
    }
}

/// `n1` leads, and then `n3`.
fn takeover(limits: ZabLimits) -> ZabLimits {
    limits.led_by(&[&[1], &[3]]).waiting()
}

fn quick() -> Vec<Model<ZabLimits>> {
    let (new, trunc) = (ZabLimits::new, |shared| diverged(Disks::Diverged, shared));
    let abandoned = ZabLimits {
        disks: Disks::Abandoned,
        ..new(writes(1))
    };
    let heartbeats = ZabLimits {
        heartbeats: true,
        ..trunc(writes(0)).waiting()
    };
    let named = [
        ("elections", elections(writes(0))),
        (
            "rivals for one epoch, and a crash",
            rivals(writes(0).crashes(1)),
        ),
        (
            "rivals for one epoch, and a lost disk",
            rivals(writes(0).lost_disks(1)),
        ),
        (
            "synchronization by TRUNC and DIFF",
            trunc(writes(1).crashes(1)),
        ),
        (
            "synchronization by SNAP",
            diverged(Disks::Compacted, writes(0).crashes(1)),
        ),
        (
            "synchronization and a duplicate",
            trunc(writes(1).duplications(1)).waiting(),
        ),
        ("synchronization and heartbeats", heartbeats),
        (
            "a takeover during synchronization",
            takeover(trunc(writes(0).crashes(1))),
        ),
        ("an abandoned transaction", takeover(abandoned)),
        ("broadcast", new(two_clients())),
        ("broadcast and a crash", new(writes(1).crashes(1))),
        (
            "a takeover during broadcast",
            takeover(new(writes(2))).reaching(TWO_EPOCHS),
        ),
        (
            "a takeover, a crash and one message in flight",
            takeover(new(writes(2).crashes(1).in_flight(1))).reaching(TWO_EPOCHS),
        ),
        (
            "a read at a deposed leader",
            takeover(new(write_and_read())).reaching(TWO_LEADERS),
        ),
        ("a retry", new(writes(1).retries(1)).waiting()),
        (
            "a lost disk",
            new(writes(1).lost_disks(1)).led_by(&[&[1, 3]]).waiting(),
        ),
    ];
    named.map(|(name, own)| Model::new(name, own)).into()
}

/// Every feature together with every fault.
fn ci() -> Vec<Model<ZabLimits>> {
    let new = |shared| ZabLimits::new(shared).waiting();
    let all_timers = |limits: ZabLimits| ZabLimits {
        check_quorum: true,
        goals: Vec::new(),
        ..limits.led_by(&[&[1, 2], &[1, 2]])
    };
    let heartbeats = ZabLimits {
        heartbeats: true,
        ..new(write_and_read().nodes(2).in_flight(1))
    };
    let sessions = Limits::default().scripts(vec![vec![Op::Open, Op::Append(1)], vec![Op::Open]]);
    let features = [
        ("two elections", all_timers(elections(writes(0).nodes(2)))),
        ("heartbeats and reads", all_timers(heartbeats)),
        ("sessions", new(sessions.open_sessions(true).nodes(2))),
        ("snapshots", new(writes(1).snapshots(1).part_bytes(30))),
        (
            "a takeover during a DIFF",
            takeover(diverged(Disks::Diverged, writes(1))),
        ),
        (
            "a takeover during a SNAP",
            takeover(diverged(Disks::Compacted, writes(0))),
        ),
    ];
    let mut all = Vec::new();
    for (feature, own) in features {
        for (fault, shared) in [
            ("a crash", own.shared.clone().crashes(1)),
            ("a duplicate", own.shared.clone().duplications(1)),
            ("a lost disk", own.shared.clone().lost_disks(1)),
        ] {
            let own = ZabLimits {
                shared,
                ..own.clone()
            };
            all.push(Model::new(format!("{feature}, and {fault}"), own));
        }
    }
    all
}

fn deep() -> Vec<Model<ZabLimits>> {
    let new = ZabLimits::new;
    let third = diverged(Disks::Diverged, writes(1)).led_by(&[&[1], &[3], &[2]]);
    let named = [
        ("two clients and a crash", new(two_clients().crashes(1))),
        (
            "two clients and a takeover",
            takeover(new(two_clients())).reaching(TWO_EPOCHS),
        ),
        ("three leaders after a divergence", third.waiting()),
    ];
    named.map(|(name, own)| Model::new(name, own)).into()
}

/// Configurations in which records are damaged. Each such record multiplies the states by the number of steps on all disks.
fn damage(scope: Scope) -> Vec<Model<ZabLimits>> {
    let new = |shared: Limits| ZabLimits::new(shared.in_flight(1)).waiting();
    let rivals = || rivals(writes(0).in_flight(1)).waiting();
    let synchronized = |disks| diverged(disks, writes(0).in_flight(1)).waiting();
    let (trunc, snap) = (
        || synchronized(Disks::Diverged),
        || synchronized(Disks::Compacted),
    );
    let all = match scope {
        Scope::Quick | Scope::Ci => vec![
            ("rivals and a damaged record", rivals(), 1, FromAnyCopy),
            (
                "a command and two damaged records",
                new(writes(1)),
                2,
                FromAnyCopy,
            ),
            ("a DIFF and a damaged record", trunc(), 1, FromAnyCopy),
            ("a SNAP and a damaged record", snap(), 1, FromAnyCopy),
            (
                "a takeover and a damaged record",
                takeover(new(writes(1))),
                1,
                FromAnyCopy,
            ),
        ],
        Scope::Deep => vec![
            ("rivals and two damaged records", rivals(), 2, FromAnyCopy),
            (
                "three damaged records",
                ZabLimits::new(writes(0)).waiting(),
                3,
                FromAnyCopy,
            ),
            (
                "a DIFF and two damaged records",
                trunc(),
                2,
                FromIntactPeers,
            ),
        ],
    };
    let models = all.into_iter().map(|(name, own, records, repairs)| {
        Model::new(name, own).damaging_records(records, repairs)
    });
    models.collect()
}
