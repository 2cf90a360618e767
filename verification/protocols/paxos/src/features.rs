//! The states in which each feature of Paxos is in progress. Some configurations require them to overlap.

use crate::PaxosModel;
use crate::audit::running;
use quorate_model::State;
use quorate_paxos::{Attempt, RequestKind};

pub(crate) type Feature = quorate_check::Feature<PaxosModel>;

impl PaxosModel {
    pub(crate) const CRASH: Feature = Feature::CRASH;
    pub(crate) const TWO_UNSYNCED: Feature = Feature::TWO_UNSYNCED;

    /// Two nodes try to decide different values.
    pub(crate) const RIVALS: Feature = Feature::new("competing proposals", |state, _| {
        let mut values = attempts(state).filter_map(Attempt::value);
        let first = values.next();
        values.any(|value| Some(value) != first)
    });

    /// A node has a read that it has not answered.
    pub(crate) const READ: Feature = Feature::new("a read", |state, _| {
        let mut requests = attempts(state).flat_map(Attempt::requests);
        requests.any(|(_, kind)| matches!(kind, RequestKind::Answer { .. }))
    });

    /// One node has released a key, and another has not.
    pub(crate) const RELEASE: Feature = Feature::new("a release", |state, _| {
        let released = || running(state).map(|paxos| paxos.state().released);
        released().min() != released().max()
    });

    /// A node tries a ballot beyond the first round.
    pub(crate) const SECOND_ROUND: Feature = Feature::new("a second round", |state, _| {
        let mut ballots = attempts(state).filter_map(Attempt::ballot);
        ballots.any(|ballot| ballot.round > 1)
    });
}

fn attempts(state: &State<PaxosModel>) -> impl Iterator<Item = &Attempt<u8>> {
    running(state).flat_map(|paxos| paxos.attempts().values())
}
