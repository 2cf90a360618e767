//! The bounds within which two-phase commit is checked.

use super::{Begun, CommitModel, Limits};
use crate::features::{
    CONSENSUS, CRASH, Feature, QUERY, REFUSAL, SECOND_TRANSACTION, TWO_UNSYNCED,
};
use quorate_commit::Mode;
use quorate_model::Scope;

/// Returns the model configurations to check in `scope`.
pub fn scope(scope: Scope) -> Vec<CommitModel> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci()].concat(),
        Scope::Deep => deep(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits)| CommitModel::new(name, limits))
        .chain(overlaps(scope))
        .collect()
}

/// The default limits: one transaction with two participants, and a coordinator on a third node.
pub(super) fn base() -> Limits {
    Limits {
        nodes: 3,
        transactions: vec![(1, vec![2, 3])],
        mode: Mode::Blocking,
        mixes: false,
        refusals: 0,
        questions: 0,
        impatience: true,
        remembered: 1,
        crashes: 0,
        lost_disks: 0,
        steady: Vec::new(),
        duplications: 0,
        in_flight: 4,
        unsynced: 2,
        promises: 4,
        rounds: 0,
        begun: Begun::Not,
        away: Vec::new(),
    }
}

/// Limits for one transaction on two nodes. Both nodes are participants, and node 1 is also the coordinator.
fn pair() -> Limits {
    Limits {
        nodes: 2,
        transactions: vec![(1, vec![1, 2])],
        ..base()
    }
}

/// Limits for two transactions with the same coordinator and the same participants.
fn sharing() -> Limits {
    Limits {
        transactions: vec![(1, vec![1, 2]), (1, vec![1, 2])],
        in_flight: 2,
        unsynced: 1,
        ..pair()
    }
}

/// Limits for one non-blocking transaction, which the three nodes decide by consensus.
fn agreed() -> Limits {
    Limits {
        mode: Mode::NonBlocking,
        impatience: false,
        crashes: 1,
        in_flight: 2,
        unsynced: 1,
        promises: 5,
        rounds: 1,
        ..base()
    }
}

fn quick() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "all vote yes and nothing fails",
            Limits {
                impatience: false,
                ..base()
            },
        ),
        (
            "a vote against and lost messages",
            Limits {
                refusals: 1,
                in_flight: 3,
                ..base()
            },
        ),
        (
            "a coordinator that takes part, and a crash",
            Limits {
                crashes: 1,
                ..pair()
            },
        ),
        (
            "two participants and a crash",
            Limits {
                crashes: 1,
                in_flight: 2,
                unsynced: 1,
                ..base()
            },
        ),
        (
            "an outcome query and a crash",
            Limits {
                questions: 1,
                remembered: 0,
                crashes: 1,
                in_flight: 2,
                ..pair()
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
                in_flight: 2,
                unsynced: 1,
                ..base()
            },
        ),
        (
            "two participants, a crash, and three messages in flight",
            Limits {
                crashes: 1,
                in_flight: 3,
                ..base()
            },
        ),
        (
            "outcome queries, no outcomes retained, and two crashes",
            Limits {
                questions: 2,
                remembered: 0,
                crashes: 2,
                in_flight: 3,
                ..pair()
            },
        ),
        (
            "duplicates, a vote against and a crash",
            Limits {
                refusals: 1,
                crashes: 1,
                duplications: 1,
                in_flight: 2,
                ..pair()
            },
        ),
        (
            "two transactions that share their participants, and a vote against",
            Limits {
                refusals: 1,
                impatience: false,
                ..sharing()
            },
        ),
        (
            "two coordinators and a crash",
            Limits {
                transactions: vec![(1, vec![2]), (2, vec![1])],
                crashes: 1,
                in_flight: 2,
                unsynced: 1,
                ..pair()
            },
        ),
        (
            "decided by consensus, and a coordinator that crashes",
            Limits {
                steady: vec![2, 3],
                ..agreed()
            },
        ),
        (
            "consensus and a duplicate",
            Limits {
                crashes: 0,
                duplications: 1,
                ..agreed()
            },
        ),
        (
            "consensus and a lost disk",
            Limits {
                crashes: 0,
                lost_disks: 1,
                ..agreed()
            },
        ),
        (
            "an outcome query, a duplicate and a lost disk",
            Limits {
                questions: 1,
                duplications: 1,
                lost_disks: 1,
                in_flight: 1,
                unsynced: 1,
                ..pair()
            },
        ),
    ]
}

/// Returns the configurations in which every two features are in progress at the same time.
fn overlaps(scope: Scope) -> Vec<CommitModel> {
    if scope != Scope::Ci {
        return Vec::new();
    }
    let model = |name: &str, overlapping: &'static [Feature], limits| CommitModel {
        overlapping,
        ..CommitModel::new(
            format!("overlap of {name}"),
            Limits {
                in_flight: 1,
                ..limits
            },
        )
    };
    let refused = Limits {
        nodes: 2,
        transactions: pair().transactions,
        refusals: 1,
        remembered: 0,
        ..agreed()
    };
    vec![
        model(
            "two transactions, a query and a crash",
            &[SECOND_TRANSACTION, QUERY, CRASH, TWO_UNSYNCED],
            Limits {
                transactions: vec![(1, vec![2]), (1, vec![2])],
                questions: 1,
                crashes: 1,
                remembered: 0,
                impatience: false,
                ..pair()
            },
        ),
        model(
            "consensus, a vote against, a query and a crash",
            &[CONSENSUS, REFUSAL, QUERY, CRASH],
            Limits {
                questions: 1,
                unsynced: 2,
                ..refused.clone()
            },
        ),
        model(
            "consensus, a vote against and two transactions",
            &[CONSENSUS, REFUSAL, SECOND_TRANSACTION, TWO_UNSYNCED],
            Limits {
                transactions: sharing().transactions,
                unsynced: 2,
                crashes: 0,
                ..refused
            },
        ),
    ]
}

fn deep() -> Vec<(&'static str, Limits)> {
    vec![
        ("two transactions that share their participants", sharing()),
        (
            "three participants, one of them the coordinator, and a crash",
            Limits {
                transactions: vec![(1, vec![1, 2, 3])],
                crashes: 1,
                in_flight: 2,
                ..base()
            },
        ),
        (
            "two participants and two crashes",
            Limits {
                crashes: 2,
                in_flight: 3,
                ..base()
            },
        ),
        ("decided by consensus, and a crash", agreed()),
        (
            "decided by consensus, and three messages in flight",
            Limits {
                in_flight: 3,
                ..agreed()
            },
        ),
    ]
}
