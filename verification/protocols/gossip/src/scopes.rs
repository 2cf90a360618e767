//! The configurations in which gossip is checked.
//!
//! Rounds can start an exchange at any moment, so the states grow quickly with the replicas that run them and with the
//! messages in flight. Each configuration therefore has one subject.

use crate::Action::{Delete, Get, Members, Put, Unreachable, Update};
use crate::Anomaly::{
    MissedEachOther, MissedOwnWrite, ReadWentBack, WriteBeforeRead, WritesReordered,
};
use crate::properties::{
    LAGGING, NEW_ACTOR, PURGED, REPEATED, SIBLINGS, SPREAD, STAGED, WAITS, WHOLE,
};
use crate::{Action, Anomaly, GossipModel, Level, Limits, Step};
use quorate_gossip::Policy;
use quorate_model::{LivenessCheck, Scope, liveness_checks};

const X: u8 = b'x';
const Y: u8 = b'y';

/// The configurations for safety.
pub fn scope(scope: Scope) -> Vec<GossipModel> {
    let quick = [
        ("a put and a delete", put_and_delete()),
        ("a delete and a concurrent put", concurrent_delete()),
        ("a put, a delete and another key", late_put()),
        ("siblings and contexts", siblings()),
        ("wrong clocks", wrong_clocks()),
        ("a delta in parts", parts()),
        ("a former member", former_member()),
        ("a relayed write", relay(Vec::new())),
        ("a crash", crash()),
        ("a lost disk", lost_disk()),
        ("a maximum lag", max_lag()),
        (
            "eventual",
            session(
                Level::Eventual,
                &[
                    MissedOwnWrite,
                    ReadWentBack,
                    WritesReordered,
                    WriteBeforeRead,
                ],
            ),
        ),
        (
            "read your writes",
            session(Level::ReadYourWrites, &[WritesReordered]),
        ),
        (
            "monotonic reads",
            session(Level::MonotonicReads, &[WriteBeforeRead]),
        ),
        (
            "monotonic writes",
            session(Level::MonotonicWrites, &[MissedOwnWrite]),
        ),
        (
            "writes follow reads",
            session(Level::WritesFollowReads, &[ReadWentBack]),
        ),
        ("causal", session(Level::Causal, &[])),
        ("causal is not sequential", store_buffering()),
    ];
    let ci = [
        ("a delete among three replicas", three_replicas()),
        (
            "reordered and duplicated messages",
            reordered(put_and_delete(), 1),
        ),
        (
            "a delta in parts and a crash",
            Limits {
                crashes: 1,
                ..parts()
            },
        ),
        (
            "a former member and parts",
            Limits {
                small_parts: true,
                ..former_member()
            },
        ),
        ("a cancelled request and a crash", cancelled()),
        ("a delete and a put, with all rounds", both_purge()),
        ("a purged delete is relayed", relayed_purge()),
        ("changes after each fault", changes()),
    ];
    let deep = [
        ("reordered parts", reordered(parts(), 0)),
        (
            "a reordered concurrent delete",
            reordered(concurrent_delete(), 0),
        ),
        ("a relayed write and a round", relay(vec![2])),
    ];
    models(match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => deep.into(),
    })
}

/// The configurations for liveness.
pub fn liveness(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    let losing = |limits| Limits {
        losses: 1,
        ..limits
    };
    let moving = Limits {
        scripts: vec![script([(1, Put(X)), (2, Get(X))])],
        level: Level::Causal,
        ..Limits::default()
    };
    let mut all = vec![
        ("a lost message", losing(put_and_delete())),
        ("a session moves", losing(moving)),
        ("a former member", former_member()),
        ("a wrong suspicion", suspicion()),
    ];
    if scope != Scope::Quick {
        all.extend([
            ("a delete and a concurrent put", concurrent_delete()),
            ("a lost part", losing(two_parts())),
            (
                "a crash",
                Limits {
                    crashes: 1,
                    ..put_and_delete()
                },
            ),
        ]);
    }
    let running = |(name, limits): (_, Limits)| {
        let limits = Limits {
            rounds: (1..=limits.nodes).collect(),
            timeouts: true,
            in_flight: 8,
            ..limits
        };
        (name, limits)
    };
    liveness_checks(models(all.into_iter().map(running).collect()))
}

fn models(all: Vec<(&'static str, Limits)>) -> Vec<GossipModel> {
    let model = |(name, limits)| GossipModel::new(name, limits);
    all.into_iter().map(model).collect()
}

fn script<const N: usize>(steps: [(u32, Action); N]) -> Vec<Step> {
    timed(steps.map(|(node, action)| (node, action, 0)))
}

fn timed<const N: usize>(steps: [(u32, Action, u64); N]) -> Vec<Step> {
    let step = |(node, action, now_ms)| Step {
        node,
        action,
        now_ms,
    };
    steps.map(step).into()
}

fn reordered(limits: Limits, duplications: u8) -> Limits {
    Limits {
        in_flight: 2,
        duplications,
        ..limits
    }
}

fn put_and_delete() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (1, Delete(X))])],
        timeouts: true,
        reaches: &[PURGED],
        ..Limits::default()
    }
}

/// Both writes can have the same timestamp, so the delete can beat the put.
fn concurrent_delete() -> Limits {
    Limits {
        scripts: vec![script([(1, Delete(X)), (2, Put(X))])],
        rounds: vec![1],
        reaches: &[SIBLINGS, REPEATED],
        ..Limits::default()
    }
}

fn both_purge() -> Limits {
    Limits {
        rounds: vec![1, 2],
        reaches: &[REPEATED, PURGED],
        ..concurrent_delete()
    }
}

/// A delta with the put and the other key can arrive after the delete.
fn late_put() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (1, Put(Y)), (2, Delete(X))])],
        rounds: vec![1],
        reaches: &[SPREAD],
        ..Limits::default()
    }
}

fn siblings() -> Limits {
    Limits {
        scripts: vec![script([
            (1, Put(X)),
            (2, Put(X)),
            (1, Get(X)),
            (1, Update(X)),
        ])],
        policy: Policy::KeepSiblings,
        rounds: vec![1],
        reaches: &[SIBLINGS, SPREAD],
        ..Limits::default()
    }
}

/// The first clock is an hour ahead. The second write has no context, so it stays a sibling of the first.
fn wrong_clocks() -> Limits {
    Limits {
        scripts: vec![timed([
            (1, Put(X), 3_600_000),
            (2, Update(X), 0),
            (2, Put(Y), 0),
        ])],
        rounds: Vec::new(),
        reaches: &[SIBLINGS, SPREAD],
        ..Limits::default()
    }
}

fn parts() -> Limits {
    Limits {
        scripts: vec![script([
            (1, Put(X)),
            (1, Put(Y)),
            (1, Put(b'z')),
            (1, Put(X)),
        ])],
        small_parts: true,
        rounds: vec![1],
        timeouts: true,
        reaches: &[STAGED, SPREAD],
        ..Limits::default()
    }
}

fn two_parts() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (1, Put(Y))])],
        ..parts()
    }
}

/// The first replica purges a tombstone while the second is not a member.
fn former_member() -> Limits {
    let steps = [
        (1, Put(X)),
        (1, Members(vec![1])),
        (1, Delete(X)),
        (1, Put(Y)),
        (1, Members(vec![1, 2])),
    ];
    Limits {
        scripts: vec![script(steps)],
        rounds: vec![1],
        reaches: &[WHOLE, PURGED],
        ..Limits::default()
    }
}

/// The third replica is removed with a value. It returns through the second, which has never seen the tombstone.
fn relayed_purge() -> Limits {
    let steps = [
        (1, Put(X)),
        (1, Members(vec![1])),
        (1, Delete(X)),
        (1, Members(vec![1, 2])),
        (2, Members(vec![2, 3])),
    ];
    Limits {
        nodes: 3,
        members: vec![vec![1, 3], vec![2], vec![3]],
        scripts: vec![script(steps)],
        rounds: vec![1],
        reaches: &[WHOLE],
        ..Limits::default()
    }
}

/// Every kind of request can follow a crash, a duplicated message and a lost disk.
fn changes() -> Limits {
    let steps = [
        (1, Put(X)),
        (1, Unreachable(vec![2])),
        (2, Members(vec![1, 2])),
        (2, Get(X)),
        (2, Delete(X)),
    ];
    Limits {
        scripts: vec![script(steps)],
        level: Level::Causal,
        cancels: true,
        rounds: Vec::new(),
        timeouts: true,
        crashes: 1,
        duplications: 1,
        lost_disks: 1,
        reaches: &[WAITS, SPREAD],
        ..Limits::default()
    }
}

/// The third replica can receive the second write before the first.
fn relay(rounds: Vec<u32>) -> Limits {
    Limits {
        nodes: 3,
        scripts: vec![script([(1, Put(X)), (2, Put(Y))])],
        rounds,
        reaches: &[SPREAD],
        in_flight: 2,
        ..Limits::default()
    }
}

fn three_replicas() -> Limits {
    Limits {
        nodes: 3,
        scripts: vec![script([(1, Put(X)), (1, Delete(X))])],
        rounds: vec![1],
        reaches: &[SPREAD],
        ..Limits::default()
    }
}

/// A read can see a write that is not durable yet.
fn crash() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X))]), script([(1, Get(X)), (1, Put(Y))])],
        rounds: vec![1],
        crashes: 1,
        unsynced: 2,
        reaches: &[SPREAD],
        ..Limits::default()
    }
}

fn cancelled() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (2, Put(X)), (2, Get(X))])],
        level: Level::Causal,
        cancels: true,
        rounds: Vec::new(),
        crashes: 1,
        reaches: &[WAITS],
        ..Limits::default()
    }
}

fn lost_disk() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (1, Put(X))])],
        rounds: vec![1],
        lost_disks: 1,
        reaches: &[NEW_ACTOR],
        ..Limits::default()
    }
}

fn max_lag() -> Limits {
    Limits {
        scripts: vec![script([(1, Put(X)), (1, Put(X)), (1, Put(X))])],
        max_lag: Some(1),
        rounds: vec![1],
        crashes: 1,
        reaches: &[LAGGING, SPREAD],
        ..Limits::default()
    }
}

/// A session writes and reads on one replica, and then moves to the other.
fn session(level: Level, shows: &'static [Anomaly]) -> Limits {
    let is_about_reads = matches!(level, Level::ReadYourWrites | Level::MonotonicReads);
    // The operation that need not wait comes first, so that its anomaly can occur.
    let steps = match is_about_reads {
        true => [(1, Put(X)), (1, Get(X)), (2, Put(X)), (2, Get(X))],
        false => [(1, Put(X)), (1, Get(X)), (2, Get(X)), (2, Put(X))],
    };
    Limits {
        scripts: vec![script(steps)],
        level,
        rounds: Vec::new(),
        reaches: match level {
            Level::Eventual => &[SPREAD],
            _ => &[SPREAD, WAITS],
        },
        shows,
        ..Limits::default()
    }
}

fn store_buffering() -> Limits {
    Limits {
        scripts: vec![
            script([(1, Put(X)), (1, Get(Y))]),
            script([(2, Put(Y)), (2, Get(X))]),
        ],
        level: Level::Causal,
        rounds: Vec::new(),
        shows: &[MissedEachOther],
        ..Limits::default()
    }
}

/// The replicas suspect each other for ever, so their concurrent writes are not pushed.
fn suspicion() -> Limits {
    Limits {
        scripts: vec![script([
            (1, Unreachable(vec![2])),
            (2, Unreachable(vec![1])),
            (1, Put(X)),
            (2, Put(X)),
        ])],
        ..Limits::default()
    }
}
