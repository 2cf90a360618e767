//! The configurations in which Raft's liveness is checked, each with its bounds and the assumptions that it drops.

use super::{APPLIED, CHANGED, ELECTED, Limits, Missing, RaftLiveness, Superfluous};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Pattern, Scope};
use quorate_raft::{Durable, Entry, Index, Log, Payload, Term};

/// The election settings of production: pre-vote and check-quorum.
fn production() -> Limits {
    Limits {
        pre_vote: true,
        check_quorum: true,
        ..Limits::default()
    }
}

/// Returns the liveness configurations of `scope`.
pub fn scope(scope: Scope) -> Vec<RaftLiveness> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].concat(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits, missing)| RaftLiveness::new(name, limits, missing))
        .collect()
}

type Named = (&'static str, Limits, Missing);

fn without(superfluous: Vec<Superfluous>) -> Missing {
    Missing::Nothing(superfluous)
}

fn quick() -> Vec<Named> {
    let election = || Pattern::timers_of("Election");
    vec![
        (
            "elections",
            Limits {
                untimely: 1,
                ..Limits::default()
            },
            without(vec![
                (
                    "votes that arrive",
                    ELECTED,
                    Pattern::deliveries_of("Voted"),
                    Fairness::None,
                ),
                (
                    "election timers that fire",
                    ELECTED,
                    election(),
                    Fairness::None,
                ),
                ("disks that sync", ELECTED, Pattern::syncs(), Fairness::None),
            ]),
        ),
        (
            "elections with production settings, and a lost message",
            Limits {
                losses: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "a node whose log is behind",
            Limits {
                disks: one_is_behind(),
                ..Limits::default()
            },
            without(vec![(
                "strong fairness of election timers",
                ELECTED,
                election(),
                Fairness::Weak,
            )]),
        ),
        (
            "elections and a crash",
            Limits {
                crashes: 1,
                ..Limits::default()
            },
            without(vec![]),
        ),
        (
            "a command, and a node that stays down",
            Limits {
                commands: 1,
                crashes: 1,
                restarts: false,
                ..production()
            },
            without(vec![]),
        ),
        (
            "a command and a lost message",
            Limits {
                commands: 1,
                losses: 1,
                ..Limits::default()
            },
            without(vec![
                (
                    "heartbeats",
                    APPLIED,
                    Pattern::timers_of("Heartbeat"),
                    Fairness::None,
                ),
                (
                    "replication",
                    APPLIED,
                    Pattern::timers_of("Replicate"),
                    Fairness::None,
                ),
            ]),
        ),
        (
            "a command with production settings",
            Limits {
                commands: 1,
                ..production()
            },
            without(vec![(
                "appends that arrive",
                APPLIED,
                Pattern::deliveries_of("Append"),
                Fairness::None,
            )]),
        ),
        (
            "a command and a leader of two nodes that hands over",
            Limits {
                nodes: 2,
                commands: 1,
                hand_overs: 1,
                losses: 1,
                ..Limits::default()
            },
            without(vec![]),
        ),
        (
            "a hand-over with production settings",
            Limits {
                nodes: 2,
                commands: 1,
                hand_overs: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "a hand-over that fails",
            Limits {
                nodes: 2,
                commands: 1,
                hand_overs: 1,
                hand_overs_fail: true,
                ..production()
            },
            without(vec![]),
        ),
        (
            "the only member is replaced",
            Limits {
                nodes: 2,
                joins: 1,
                change: vec![2],
                entries: 6,
                losses: 1,
                ..production()
            },
            without(vec![
                (
                    "hand-over messages that arrive",
                    CHANGED,
                    Pattern::deliveries_of("HandOver"),
                    Fairness::None,
                ),
                (
                    "heartbeats",
                    CHANGED,
                    Pattern::timers_of("Heartbeat"),
                    Fairness::None,
                ),
            ]),
        ),
        ("no timing assumption", small_bounds(), Missing::Timing),
        (
            "votes are lost without limit",
            Limits::default(),
            Missing::Losses("Voted"),
        ),
        (
            "crashes without limit",
            Limits {
                crashes: u8::MAX,
                ..small_bounds()
            },
            Missing::Crashes,
        ),
        (
            "a majority stays down",
            Limits {
                crashes: 2,
                ..production()
            },
            Missing::Recovery,
        ),
    ]
}

/// Small bounds for configurations that drop an assumption, such as fair timers, to show that liveness needs it. A short
/// counterexample is enough there, and the default bounds would give too many states.
fn small_bounds() -> Limits {
    Limits {
        spread: 2,
        entries: 1,
        in_flight: 4,
        unsynced: 1,
        ..Limits::default()
    }
}

fn ci() -> Vec<Named> {
    vec![
        (
            "a member is added, and a crash",
            Limits {
                nodes: 2,
                joins: 1,
                change: vec![1, 2],
                entries: 6,
                crashes: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "leases, a command and a crash",
            Limits {
                nodes: 2,
                leases: true,
                commands: 1,
                crashes: 1,
                ..production()
            },
            without(vec![(
                "lease promises that expire",
                APPLIED,
                Pattern::timers_of("Promise"),
                Fairness::None,
            )]),
        ),
        (
            "leases and a hand-over",
            Limits {
                nodes: 2,
                leases: true,
                hand_overs: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "one of two members is replaced, and a lost message",
            Limits {
                losses: 1,
                joins: 1,
                change: vec![2, 3],
                entries: 7,
                ..production()
            },
            without(vec![]),
        ),
        (
            "one of two members is removed, a crash and a lost message",
            Limits {
                nodes: 2,
                change: vec![2],
                entries: 6,
                crashes: 1,
                losses: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "the only member is replaced, and two crashes",
            Limits {
                nodes: 2,
                joins: 1,
                change: vec![2],
                entries: 8,
                crashes: 2,
                ..production()
            },
            without(vec![]),
        ),
        (
            "elections, a lost message and a premature timeout",
            Limits {
                losses: 1,
                untimely: 1,
                ..Limits::default()
            },
            without(vec![]),
        ),
        (
            "a command with production settings, and a lost message",
            Limits {
                commands: 1,
                losses: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "a command and a crash",
            Limits {
                commands: 1,
                crashes: 1,
                ..Limits::default()
            },
            without(vec![(
                "clients that try again",
                APPLIED,
                Pattern::requests(),
                Fairness::None,
            )]),
        ),
        (
            "elections with production settings, and a crash",
            Limits {
                crashes: 1,
                ..production()
            },
            without(vec![]),
        ),
    ]
}

fn deep() -> Vec<Named> {
    vec![
        (
            "a command and a leader that hands over",
            Limits {
                commands: 1,
                hand_overs: 1,
                ..Limits::default()
            },
            without(vec![]),
        ),
        (
            "a command, a crash and a lost message",
            Limits {
                commands: 1,
                crashes: 1,
                losses: 1,
                ..Limits::default()
            },
            without(vec![]),
        ),
        (
            "a command with production settings, and a crash",
            Limits {
                commands: 1,
                crashes: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "elections with production settings, and a premature timeout",
            Limits {
                untimely: 1,
                ..production()
            },
            without(vec![]),
        ),
        (
            "two premature timeouts",
            Limits {
                untimely: 2,
                ..Limits::default()
            },
            without(vec![]),
        ),
    ]
}

/// Returns three disks on which the first node's log is behind. The third node was the leader of term 1, and replicated
/// its only entry to the second node but not to the first.
fn one_is_behind() -> Vec<Durable<u8>> {
    let disk = |vote: Option<NodeId>, entries: usize| {
        let mut log = Log::default();
        let noop = Entry {
            term: Term(1),
            payload: Payload::Noop,
        };
        log.splice(Index(0), std::iter::repeat_n(noop, entries));
        Durable {
            term: Term(1),
            vote,
            log,
            ..Durable::default()
        }
    };
    let third = Some(NodeId(3));
    vec![disk(None, 0), disk(third, 1), disk(third, 1)]
}
