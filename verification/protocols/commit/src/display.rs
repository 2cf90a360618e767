//! Descriptions of a node's state, for counterexamples and for the interactive state explorer.

use quorate_commit::{Commit, Decision, Phase, Stage, TxnId, Work};
use quorate_model::Field;

use crate::Node;

/// The transactions that a node coordinates, each with its stage.
fn coordinated<W: Work>(node: &Commit<W>) -> Vec<(TxnId, String)> {
    let open = node.coordinator().open().map(|(txn, open)| {
        let stage = match &open.stage {
            Stage::Voting(missing) => format!("waits for votes of {missing:?}"),
            Stage::Proposed => "proposes to commit".to_owned(),
            Stage::Committed(missing) => format!("committed, not acknowledged by {missing:?}"),
        };
        (txn, stage)
    });
    let ended = node.coordinator().ended().keys();
    open.chain(ended.map(|txn| (*txn, "ended".to_owned())))
        .collect()
}

/// The transactions in which a node is a participant, each with its phase.
fn joined<W: Work>(node: &Commit<W>) -> Vec<(TxnId, String)> {
    let joined = node.participant().joined().map(|(txn, part)| {
        let phase = match part.phase {
            Phase::Preparing => "prepares",
            Phase::Uncertain => "voted yes, uncertain",
            Phase::Decided { decision, done } => match (decision, done) {
                (Decision::Commit, false) => "commits",
                (Decision::Commit, true) => "has committed",
                (Decision::Abort, false) => "aborts",
                (Decision::Abort, true) => "has aborted",
            },
        };
        (txn, phase.to_owned())
    });
    joined.collect()
}

/// Describes a node in one line.
pub(crate) fn line<W: Work>(node: &Commit<W>) -> String {
    let mut parts = Vec::new();
    for (role, transactions) in [
        ("coordinator of", coordinated(node)),
        ("participant in", joined(node)),
    ] {
        parts.extend(
            transactions
                .iter()
                .map(|(txn, state)| format!("{role} {txn}: {state}")),
        );
    }
    match parts.is_empty() {
        true => "no transaction".to_owned(),
        false => parts.join(" · "),
    }
}

/// Returns the fields that the state explorer shows for a node: its transactions as a coordinator, and its transactions
/// as a participant.
pub(crate) fn columns(node: &Node) -> Vec<Field> {
    let role = |name, transactions: Vec<(TxnId, String)>| {
        let parts = transactions
            .iter()
            .map(|(txn, state)| Field::new(&format!("transaction {txn}"), state));
        Field::list(name, parts.collect())
    };
    vec![
        role("as the coordinator", coordinated(node)),
        role("as a participant", joined(node)),
    ]
}
