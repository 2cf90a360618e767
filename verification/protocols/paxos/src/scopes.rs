//! The bounds within which Paxos is checked.

use super::{Limits, Op, Options, PaxosModel};
use crate::features::Feature;
use quorate_model::Scope;

/// Returns the model configurations to check for `scope`: quick, CI or deep. Each configuration targets one feature,
/// and raises only the bounds that are needed to expose bugs in that feature. Raising all bounds at once would give too
/// many states to search.
///
/// Every configuration reorders and loses messages. Crashes, duplicates and retries occur only where its limits allow
/// them.
pub fn scope(scope: Scope) -> Vec<PaxosModel> {
    let configurations = match scope {
        Scope::Quick => [quick(), edge_cases()].concat(),
        Scope::Ci => [quick(), edge_cases(), without_options(ci())].concat(),
        Scope::Deep => without_options(deep()),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits, options)| PaxosModel::with_options(name, limits, options))
        .chain(overlaps(scope))
        .collect()
}

type Configurations = Vec<(&'static str, Limits, Options)>;

fn without_options(all: Vec<(&'static str, Limits)>) -> Configurations {
    let complete = |(name, limits)| (name, limits, Options::default());
    all.into_iter().map(complete).collect()
}

fn base() -> Limits {
    Limits {
        in_flight: 2,
        ..Limits::default()
    }
}

/// Returns limits for two proposers and one `Release` command. Only one round and one message in flight are allowed, so
/// that the state space stays small even with added faults.
fn release() -> Limits {
    Limits {
        releases: 1,
        rounds: 1,
        in_flight: 1,
        ..base()
    }
}

/// Returns the operations of `clients` clients. The client at node `n` proposes the value `n` for key 1.
fn proposers(clients: u8) -> Vec<Vec<Op>> {
    (1..=clients)
        .map(|value| vec![Op::Propose(1, value)])
        .collect()
}

fn quick() -> Configurations {
    vec![
        ("two proposers", base(), Options::default()),
        // This configuration is small enough to be cross-checked with a second model checker, `stateright`.
        (
            "three nodes and one message in flight",
            Limits {
                in_flight: 1,
                ..base()
            },
            Options::audited(),
        ),
        (
            "two proposers, a crash and one message in flight",
            Limits {
                crashes: 1,
                in_flight: 1,
                ..base()
            },
            Options::audited(),
        ),
        (
            "one proposer, one reader",
            Limits {
                scripts: vec![vec![Op::Propose(1, 1)], vec![Op::Read(1)]],
                unsynced: 2,
                ..base()
            },
            Options::default(),
        ),
        (
            "two nodes, one of which proposes and crashes",
            Limits {
                nodes: 2,
                scripts: proposers(1),
                retries: 1,
                crashes: 1,
                ..base()
            },
            Options::default(),
        ),
        (
            "two nodes",
            Limits {
                nodes: 2,
                rounds: 3,
                in_flight: 4,
                ..base()
            },
            Options::audited(),
        ),
        (
            "one node with crashes",
            Limits {
                nodes: 1,
                scripts: vec![vec![Op::Read(1), Op::Propose(1, 1), Op::Read(1)]],
                rounds: 3,
                crashes: 3,
                unsynced: 2,
                ..base()
            },
            Options::audited(),
        ),
    ]
}

/// Returns small audited configurations for the limits of a node, and for the messages that it must ignore.
fn edge_cases() -> Configurations {
    let pair = || Limits {
        nodes: 2,
        rounds: 1,
        in_flight: 1,
        ..base()
    };
    let propose = |key, value| vec![Op::Propose(key, value)];
    vec![
        (
            "room for one key",
            Limits {
                scripts: vec![propose(1, 1), propose(2, 2)],
                ..pair()
            },
            Options {
                keys_max: Some(1),
                ..Options::audited()
            },
        ),
        (
            "room for one request",
            Limits {
                scripts: vec![propose(1, 1), propose(1, 2), propose(2, 3)],
                homes: vec![1, 1, 1],
                ..pair()
            },
            Options {
                requests_max: Some(1),
                ..Options::audited()
            },
        ),
        (
            "the last round",
            pair(),
            Options {
                above_round: u64::MAX - 1,
                ..Options::audited()
            },
        ),
        (
            "replies that are late or repeated",
            Limits {
                late_answers: true,
                duplications: 1,
                ..pair()
            },
            Options::audited(),
        ),
        (
            "a proposer that is not a member",
            Limits {
                nodes: 3,
                homes: vec![1, 3],
                ..pair()
            },
            Options {
                stranger: true,
                ..Options::audited()
            },
        ),
    ]
}

fn ci() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "a lost disk",
            Limits {
                lost_disks: 1,
                ..base()
            },
        ),
        ("two proposers, three messages in flight", Limits::default()),
        (
            "two proposers and a crash",
            Limits {
                crashes: 1,
                ..base()
            },
        ),
        (
            "two reads at one node, and a proposal",
            Limits {
                scripts: vec![
                    vec![Op::Propose(1, 1)],
                    vec![Op::Read(1)],
                    vec![Op::Read(1)],
                ],
                homes: vec![1, 2, 2],
                ..base()
            },
        ),
        (
            "a proposer and a reader, and a crash",
            Limits {
                scripts: vec![vec![Op::Propose(1, 1)], vec![Op::Read(1), Op::Read(1)]],
                crashes: 1,
                ..base()
            },
        ),
        (
            "two proposers whose messages arrive twice",
            Limits {
                duplications: 1,
                ..base()
            },
        ),
        (
            "a proposer that retransmits",
            Limits {
                scripts: proposers(1),
                repeats: true,
                ..base()
            },
        ),
        (
            "two proposers, and answers that come late",
            Limits {
                late_answers: true,
                ..base()
            },
        ),
        (
            "two proposers, and a release",
            Limits {
                releases: 1,
                ..base()
            },
        ),
        (
            "two decisions",
            Limits {
                scripts: vec![
                    vec![Op::Propose(1, 1), Op::Read(2)],
                    vec![Op::Propose(2, 2), Op::Read(1)],
                ],
                rounds: 1,
                ..base()
            },
        ),
        (
            "four nodes, whose messages arrive twice",
            Limits {
                nodes: 4,
                duplications: 1,
                ..base()
            },
        ),
        (
            "a release and a crash",
            Limits {
                crashes: 1,
                ..release()
            },
        ),
        (
            "a release, a duplicate and a lost disk",
            Limits {
                duplications: 1,
                lost_disks: 1,
                ..release()
            },
        ),
        (
            "a reader, a duplicate and a lost disk",
            Limits {
                scripts: vec![vec![Op::Propose(1, 1)], vec![Op::Read(1)]],
                duplications: 1,
                lost_disks: 1,
                in_flight: 1,
                ..base()
            },
        ),
    ]
}

/// Returns the configurations in which every two features are in progress at the same time.
fn overlaps(scope: Scope) -> Vec<PaxosModel> {
    if scope != Scope::Ci {
        return Vec::new();
    }
    let model = |name: &str, overlapping: &'static [Feature], limits| PaxosModel {
        overlapping,
        ..PaxosModel::with_options(
            format!("overlap of {name}"),
            Limits {
                in_flight: 1,
                ..limits
            },
            Options::audited(),
        )
    };
    let reader = vec![vec![Op::Read(1)]];
    let released = Limits {
        releases: 1,
        crashes: 1,
        unsynced: 2,
        ..base()
    };
    vec![
        model(
            "a read, a release and a crash",
            &[
                PaxosModel::READ,
                PaxosModel::RELEASE,
                PaxosModel::SECOND_ROUND,
                PaxosModel::CRASH,
                PaxosModel::TWO_UNSYNCED,
            ],
            Limits {
                scripts: [proposers(1), reader.clone()].concat(),
                ..released.clone()
            },
        ),
        model(
            "rivals, a release and a crash",
            &[
                PaxosModel::RIVALS,
                PaxosModel::RELEASE,
                PaxosModel::SECOND_ROUND,
                PaxosModel::CRASH,
                PaxosModel::TWO_UNSYNCED,
            ],
            released,
        ),
        model(
            "rivals and a read",
            &[PaxosModel::RIVALS, PaxosModel::READ],
            Limits {
                scripts: [proposers(2), reader].concat(),
                ..base()
            },
        ),
    ]
}

fn deep() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "a lost disk and a crash",
            Limits {
                lost_disks: 1,
                crashes: 1,
                ..base()
            },
        ),
        (
            "three proposers",
            Limits {
                scripts: proposers(3),
                ..base()
            },
        ),
        (
            "two proposers and two crashes",
            Limits {
                crashes: 2,
                ..base()
            },
        ),
        (
            "a proposer, and readers that crash",
            Limits {
                scripts: vec![
                    vec![Op::Propose(1, 1)],
                    vec![Op::Read(1)],
                    vec![Op::Read(1)],
                ],
                homes: vec![1, 2, 2],
                crashes: 1,
                ..base()
            },
        ),
        ("five nodes", Limits { nodes: 5, ..base() }),
    ]
}
