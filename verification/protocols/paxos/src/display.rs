//! Text that describes a node's state, for counterexample traces and the interactive state explorer.

use crate::{Key, Member};
use quorate_machine::NodeId;
use quorate_model::Field;
use quorate_paxos::{Acceptor, Instance, Phase};

/// Describes the node's attempt for `key`, if there is one.
fn attempt(paxos: &Member, key: &Key) -> Option<String> {
    let by = |word: &str, nodes: &[NodeId]| match nodes {
        [] => String::new(),
        nodes => format!(", {word} by {nodes:?}"),
    };
    Some(match paxos.attempts().get(key)?.phase() {
        Phase::Preparing {
            ballot, promised, ..
        } => format!("prepares {ballot}{}", by("promised", promised)),
        Phase::Accepting { proposal, accepted } => {
            format!("proposes {proposal:?}{}", by("accepted", accepted))
        }
        Phase::SetBack { .. } => "backs off".to_owned(),
    })
}

/// Describes a node in one line.
pub(crate) fn line(paxos: &Member) -> String {
    let keys = paxos.state().instances.iter().map(|(key, instance)| {
        let known = match instance {
            Instance::Decided(value) => format!("value {value} is decided"),
            Instance::Open(Acceptor { promised, accepted }) => match accepted {
                Some(proposal) => format!("promised {promised}, accepted {proposal:?}"),
                None => format!("promised {promised}"),
            },
        };
        let attempt = attempt(paxos, key).map(|attempt| format!(" · {attempt}"));
        format!("key {key}: {known}{}", attempt.unwrap_or_default())
    });
    match keys.collect::<Vec<_>>() {
        keys if keys.is_empty() => "nothing promised".to_owned(),
        keys => keys.join(" · "),
    }
}

/// Returns the columns that the state explorer shows for a node: its proposer, acceptor and learner state for each key.
/// Key 1 is shown even before it is used.
pub(crate) fn columns(paxos: &Member) -> Vec<Field> {
    let instances = &paxos.state().instances;
    let keys = std::iter::once(&1).chain(instances.keys().filter(|key| **key != 1));
    let roles = |key: &Key| {
        let [mut promised, mut accepted, mut decided] = [const { String::new() }; 3];
        match instances.get(key) {
            Some(Instance::Decided(value)) => decided = value.to_string(),
            Some(Instance::Open(acceptor)) => {
                promised = acceptor.promised.to_string();
                accepted.extend(
                    acceptor
                        .accepted
                        .iter()
                        .map(|proposal| format!("{proposal:?}")),
                );
            }
            None => {}
        }
        let parts = vec![
            Field::new("as a proposer", &attempt(paxos, key).unwrap_or_default()),
            Field::new("promised", &promised),
            Field::new("accepted", &accepted),
            Field::new("decided", &decided),
        ];
        Field::list(&format!("key {key}"), parts)
    };
    keys.map(roles).collect()
}
