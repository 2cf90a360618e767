//! Small configurations for the promises of a membership change: its outputs, its refusals and its timeout.

use super::{base, changing, configuration, disk, members, no_clients, noop};
use crate::probes::changes::{
    ABANDONED, AFTER, ANSWER, LEARNERS, abandoned, latest_base, learners, other_base,
};
use crate::{Digits, Limits, RaftModel};
use quorate_machine::NodeId;
use quorate_model::{Property, Protocol, State};
use quorate_raft::{Config, Raft, Term};

pub(super) fn all() -> Vec<RaftModel> {
    let with_crash = Limits {
        candidates: 1,
        crashes: 1,
        gives_up: true,
        in_flight: 1,
        ..changing(1, 1, &[1, 2])
    };
    let probed = [
        ("a change that is abandoned, and a crash", with_crash),
        (
            "a learner that stays down, and two leaders",
            absent_learner(),
        ),
        ("a change that replaces another", rival_changes()),
    ];
    let models = probed.map(|(name, limits)| RaftModel::new(name, limits).with_properties(probes));
    models.into()
}

/// The leader of term 1 has committed the learner n3, and has stopped. The model has no such node, so a later leader must
/// abandon the change.
fn absent_learner() -> Limits {
    let learning = members(&[1, 2]).learning(&members(&[1, 2, 3]));
    let log = [noop(1), configuration(1, learning)];
    Limits {
        nodes: 2,
        terms: 3,
        entries: 5,
        gives_up: true,
        in_flight: 1,
        disks: vec![disk(Term(1), Some(NodeId(1)), &log); 2],
        committed: vec![Term(1); 2],
        ..no_clients()
    }
}

/// The leaders of terms 1 and 2, n3 and n1, have each appended a different change at index 3 without replicating it.
fn rival_changes() -> Limits {
    let without = |voters| members(&[1, 2, 3]).learning(&members(voters)).joint();
    let first = [noop(1), noop(1), configuration(1, without(&[2, 3]))];
    let second = [noop(1), noop(2), configuration(2, without(&[1, 2]))];
    let vote = Some(NodeId(1));
    Limits {
        terms: 3,
        entries: 4,
        candidates: 1,
        in_flight: 1,
        disks: vec![
            disk(Term(2), vote, &second),
            disk(Term(2), vote, &second[..2]),
            disk(Term(1), Some(NodeId(3)), &first),
        ],
        committed: vec![Term(1), Term(2)],
        scripts: Vec::new(),
        ..base()
    }
}

fn probes() -> Vec<Property<RaftModel>> {
    vec![
        Property::always_because(AFTER, |state, model| each_leader(state, model, other_base)),
        Property::always_because(ANSWER, |state, model| {
            each_leader(state, model, latest_base)
        }),
        Property::always_because(LEARNERS, |state, model| each_leader(state, model, learners)),
        Property::always_because(ABANDONED, |state, model| {
            each_leader(state, model, abandoned)
        }),
    ]
}

fn each_leader(
    state: &State<RaftModel>,
    model: &RaftModel,
    probe: fn(&Config<Digits>, &Raft<Digits>) -> Result<(), String>,
) -> Result<(), String> {
    let mut leaders = model
        .running(state)
        .filter(|(_, up)| up.machine.is_leader());
    leaders.try_for_each(|(id, up)| probe(model.config(id), &up.machine))
}
