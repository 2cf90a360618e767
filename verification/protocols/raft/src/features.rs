//! The states in which each of Raft's features is in progress. `scopes/overlaps.rs` requires every two to overlap.

use crate::{Digits, RaftModel, leases};
use quorate_machine::NodeId;
use quorate_model::{Node, State};
use quorate_raft::{Index, Leader, Payload, Raft, Record, Role, Term};

type Feature = quorate_check::Feature<RaftModel>;

pub(crate) const CRASH: Feature = Feature::CRASH;
pub(crate) const TWO_UNSYNCED: Feature = Feature::TWO_UNSYNCED;

/// A leader has a client's command that no node has committed.
pub(crate) const WRITE: Feature = Feature::new("a write", |state, _| {
    let committed = state.clients().committed.last();
    leaders(state).any(|(_, raft, leader)| {
        let appended = raft.log().after(committed).map(|entry| &entry.payload);
        let mut pending = appended.chain(leader.proposals());
        pending.any(|payload| matches!(payload, Payload::Write { .. }))
    })
});

/// A leader has a read that it has not answered.
pub(crate) const READ: Feature = Feature::new("a read", |state, _| {
    leaders(state).any(|(.., leader)| leader.reads().next().is_some())
});

/// A leader holds a lease that relies on the promise of another node.
pub(crate) const LEASE: Feature = Feature::new("a lease", |state, _| {
    leaders(state).any(|(id, raft, _)| {
        leases::holds_lease(id, raft) && !raft.members().decide(|member| member == id)
    })
});

/// A node is receiving a snapshot, or its snapshot is not durable yet.
pub(crate) const SNAPSHOT: Feature = Feature::new("a snapshot", |state, _| {
    state.nodes().filter_map(Node::up).any(|up| {
        let mut unsynced = up.unsynced.iter().flatten();
        up.machine.incoming_snapshot().is_some()
            || unsynced.any(|record| matches!(record, Record::SnapshotComplete))
    })
});

/// A leader has begun a change of members, and has not committed its last entry.
pub(crate) const CHANGE: Feature = Feature::new("a change of members", |state, _| {
    leaders(state).any(|(_, raft, _)| {
        let (at, is_committed) = raft.members_at();
        at > Index(0) && !(is_committed && raft.members().is_settled())
    })
});

/// A leader has chosen its successor.
pub(crate) const HAND_OVER: Feature = Feature::new("a hand-over", |state, _| {
    leaders(state).any(|(.., leader)| leader.successor().is_some())
});

/// A node asks for pre-votes, although its term has a leader, which checks its quorum.
pub(crate) const PRE_VOTE: Feature = Feature::new("pre-vote with check-quorum", |state, model| {
    let is_led = |term: Term| leaders(state).any(|(_, raft, _)| raft.term() == term);
    let asks = |raft: &Raft<Digits>| matches!(raft.role(), Role::PreCandidate(_));
    model.own().check_quorum
        && state
            .machines()
            .any(|raft| asks(raft) && is_led(raft.term()))
});

/// A node has entered a later term than that of a leader, which has not noticed yet.
pub(crate) const SECOND_TERM: Feature = Feature::new("a second term", |state, _| {
    let latest = state.machines().map(Raft::term).max();
    leaders(state).any(|(_, raft, _)| Some(raft.term()) < latest)
});

fn leaders(
    state: &State<RaftModel>,
) -> impl Iterator<Item = (NodeId, &Raft<Digits>, &Leader<Digits>)> {
    let nodes = (1..).map(NodeId).zip(state.nodes());
    nodes.filter_map(|(id, node)| {
        let raft = node.machine()?;
        match raft.role() {
            Role::Leader(leader) => Some((id, raft, leader)),
            _ => None,
        }
    })
}
