//! The states in which each feature of two-phase commit is in progress. Some configurations require them to overlap.

use crate::CommitModel;
use quorate_commit::{TxnId, Vote};
use quorate_model::State;

pub(crate) type Feature = quorate_check::Feature<CommitModel>;

pub(crate) const CRASH: Feature = Feature::CRASH;
pub(crate) const TWO_UNSYNCED: Feature = Feature::TWO_UNSYNCED;

/// A resource has voted no, and the coordinator has not aborted the transaction yet.
pub(crate) const REFUSAL: Feature = Feature::new("a vote against", |state, _| {
    let mut resources = state.clients().resources();
    resources.any(|(_, txn, one)| one.voted == Some(Vote::No) && open(state).any(|id| id == txn))
});

/// A caller has asked for an outcome, and a transaction is still open. A query takes only one step.
pub(crate) const QUERY: Feature = Feature::new("an outcome query", |state, _| {
    state.clients().questions() > 0 && open(state).next().is_some()
});

/// Two transactions are open.
pub(crate) const SECOND_TRANSACTION: Feature =
    Feature::new("a second transaction", |state, _| open(state).count() > 1);

/// A node tries to decide a transaction by Paxos.
pub(crate) const CONSENSUS: Feature = Feature::new("consensus", |state, _| {
    let mut groups = state.machines().flat_map(|node| node.consensus());
    groups.any(|(_, paxos)| !paxos.attempts().is_empty())
});

/// The transactions that running coordinators have begun and not ended.
fn open(state: &State<CommitModel>) -> impl Iterator<Item = TxnId> {
    let open = state.machines().flat_map(|node| node.coordinator().open());
    open.map(|(txn, _)| txn)
}
