//! The states in which each feature of Paxos is in progress. Some configurations require them to overlap.

use crate::machine::running;
use crate::{PaxosMachine, PaxosModel};
use quorate_model::State;
use quorate_paxos::{Attempt, RequestKind};

pub(crate) type Feature<M> = quorate_check::Feature<PaxosModel<M>>;

impl<M: PaxosMachine> PaxosModel<M> {
    pub(crate) const CRASH: Feature<M> = Feature::CRASH;
    pub(crate) const TWO_UNSYNCED: Feature<M> = Feature::TWO_UNSYNCED;

    /// Two nodes try to decide different values.
    pub(crate) const RIVALS: Feature<M> = Feature::new("competing proposals", |state, _| {
        let mut values = attempts(state).filter_map(Attempt::value);
        let first = values.next();
        values.any(|value| Some(value) != first)
    });

    /// A node has a read that it has not answered.
    pub(crate) const READ: Feature<M> = Feature::new("a read", |state, _| {
        let mut requests = attempts(state).flat_map(Attempt::requests);
        requests.any(|(_, kind)| matches!(kind, RequestKind::Answer { .. }))
    });

    /// One node has released a key, and another has not.
    pub(crate) const RELEASE: Feature<M> = Feature::new("a release", |state, _| {
        let released = || running(state).map(|paxos| paxos.state().released);
        released().min() != released().max()
    });

    /// A node tries a ballot beyond the first round.
    pub(crate) const SECOND_ROUND: Feature<M> = Feature::new("a second round", |state, _| {
        let mut ballots = attempts(state).filter_map(Attempt::ballot);
        ballots.any(|ballot| ballot.round > 1)
    });
}

fn attempts<M: PaxosMachine>(state: &State<PaxosModel<M>>) -> impl Iterator<Item = &Attempt<u8>> {
    running(state).flat_map(|paxos| paxos.attempts().values())
}
