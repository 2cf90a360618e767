//! Additional safety properties for a group whose members change.

use super::{Digits, Limits, Observed, RaftModel};
use quorate_machine::{Host, NodeId, Promise};
use quorate_model::{Property, Protocol, State, ensure};
use quorate_raft::{Index, Members, Output, Payload, Progress, Raft, Role, StateMachine};
use std::sync::Arc;

pub(crate) const REPORTED: &str = "the last output of members equals the node's members";
const CAUGHT_UP: &str = "a new member gets a vote only after it has the log";
const REFUSED: &str = "a refused change does not take effect";

/// The fields of an `Output::Members`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Report {
    pub(crate) index: Index,
    members: Arc<Members>,
    is_committed: bool,
}

impl Report {
    pub(crate) fn of<S: StateMachine>(output: &Output<S>) -> Option<Self> {
        match output {
            Output::Members {
                index,
                members,
                is_committed,
            } => Some(Report {
                index: *index,
                members: Arc::clone(members),
                is_committed: *is_committed,
            }),
            _ => None,
        }
    }
}

pub(super) fn safety(limits: &Limits) -> Vec<Property<RaftModel>> {
    let mut all = Vec::new();
    if !limits.changes.is_empty() && limits.snapshots > 0 {
        let name = "a node knows the members that it has committed";
        all.push(Property::always_because(name, members_are_known));
    }
    if can_add_again(limits) {
        let name = "acknowledgements of an earlier membership do not count";
        all.push(Property::always_because(name, added_members_begin_empty));
    }
    if !limits.changes.is_empty() {
        all.push(Property::always_because(REFUSED, refused_has_no_effect));
    }
    if !limits.changes.is_empty() && limits.joins > 0 && limits.lost_disks == 0 {
        all.push(Property::always_because(CAUGHT_UP, new_voters_have_the_log));
    }
    if records_reports(limits) {
        all.push(Property::always_because(REPORTED, members_are_reported));
    }
    all
}

/// Whether the model records each node's last `Output::Members`. The record would add states to large searches. So it is
/// kept only if all changes are on the initial disks, and no node restarts. The simulation covers the other situations.
pub(super) fn records_reports(limits: &Limits) -> bool {
    let mut entries = limits.disks.iter().flat_map(|disk| disk.log.entries());
    limits.changes.is_empty()
        && limits.crashes == 0
        && limits.lost_disks == 0
        && entries.any(|entry| matches!(entry.payload, Payload::Members(_)))
}

fn members_are_reported(state: &State<RaftModel>, model: &RaftModel) -> Result<(), String> {
    model.running(state).try_for_each(|(id, up)| {
        let released = state.clients().observed.reports[id.0 as usize - 1].as_ref();
        check_report(up, &model.config(id).members, released)
            .map_err(|reason| format!("{id} {reason}"))
    })
}

/// Checks that a node's last `Output::Members` equals its accessors. That output either waits for the disk, or is
/// `released`. A node that has made none since its start must have the initial members, `founders`.
pub(crate) fn check_report<S: StateMachine>(
    host: &Host<Raft<S>>,
    founders: &[NodeId],
    released: Option<&Report>,
) -> Result<(), String> {
    let held = host.gate().waiting().filter_map(|promise| match promise {
        Promise::Output(output) => Report::of(output),
        Promise::Send { .. } => None,
    });
    let held = held.last();
    let last = held.as_ref().or(released);
    let raft = &host.machine;
    let (members, (at, is_committed)) = (raft.members(), raft.members_at());
    let is_equal = match last {
        Some(last) => {
            (last.index, &*last.members, last.is_committed) == (at, members, is_committed)
        }
        None => at == Index(0) && members.is_settled() && members.voters == founders,
    };
    ensure(is_equal && is_committed == (at <= raft.commit()), || {
        let commit = raft.commit();
        format!("has {members:?} by {at} with commit {commit}, and has last reported {last:?}")
    })
}

/// Checks that no more changes take effect than were requested and not refused. A change can no longer be abandoned once
/// its joint configuration is committed, and each change has one.
fn refused_has_no_effect(state: &State<RaftModel>, _: &RaftModel) -> Result<(), String> {
    let clients = state.clients();
    let entries = clients.committed.entries().iter();
    let mut joint = entries.filter_map(|entry| match &entry.payload {
        Payload::Members(members) if members.is_joint() => Some(members),
        _ => None,
    });
    match joint.nth(clients.observed.changes.into()) {
        Some(members) => Err(format!("{members:?} is committed")),
        None => Ok(()),
    }
}

/// Checks that each voter which a joint configuration adds has stored the entry that made it a learner.
fn new_voters_have_the_log(state: &State<RaftModel>, model: &RaftModel) -> Result<(), String> {
    let entries = (1..).map(Index).zip(state.clients().committed.entries());
    let mut learning = entries.filter_map(|(index, entry)| match &entry.payload {
        Payload::Members(members) if !members.next.is_empty() => Some(index),
        _ => None,
    });
    let first = learning.next().unwrap_or(Index(u64::MAX));
    let mut nodes = model.nodes().iter().zip(state.nodes());
    let behind = nodes.find(|(id, node)| {
        let is_voter = || state.machines().any(|raft| raft.members().has_vote(**id));
        !model.founders().contains(id) && node.durable().log.last().index < first && is_voter()
    });
    behind.map_or(Ok(()), |(id, node)| {
        Err(format!("{id} has {:?}", node.durable()))
    })
}

/// Whether the operator requests several membership changes, so that a member can be removed and added again.
fn can_add_again(limits: &Limits) -> bool {
    limits.changes.len() > 1
}

pub(super) fn progress<S: StateMachine>(raft: &Raft<S>) -> &[Progress] {
    match raft.role() {
        Role::Leader(leader) => leader.progress(),
        _ => &[],
    }
}

/// Returns the new value of `observed.silent`, the list of members that have not taken a step since a leader added them.
/// `node` has just taken a step, so it is removed from the list. Members that `node` added in this step are appended.
pub(super) fn silent(
    limits: &Limits,
    observed: &Observed,
    node: NodeId,
    [before, after]: [&Raft<Digits>; 2],
) -> Vec<NodeId> {
    if !can_add_again(limits) {
        return Vec::new();
    }
    let members = progress(after).iter().map(|of| of.member);
    let added = members.filter(|member| !before.members().contains(*member));
    let earlier = observed.silent.iter().copied();
    earlier.filter(|id| *id != node).chain(added).collect()
}

/// Checks that an added member's matchIndex is 0 until that member takes a step. A member that was removed and added
/// again may have an empty disk, so its earlier acknowledgements must not count.
fn added_members_begin_empty(state: &State<RaftModel>, _: &RaftModel) -> Result<(), String> {
    state.machines().flat_map(progress).try_for_each(|of| {
        let (member, matched) = (of.member, of.matched);
        let is_silent = state.clients().observed.silent.contains(&member);
        ensure(!is_silent || matched == Index(0), || {
            format!("{member} has not answered since it was added, and counts up to {matched}")
        })
    })
}

fn members_are_known(state: &State<RaftModel>, model: &RaftModel) -> Result<(), String> {
    model.running(state).try_for_each(|(id, up)| {
        let (known, _) = up.machine.members_at();
        let mut committed = (1..=up.machine.commit().0).zip(state.clients().committed.entries());
        committed.try_for_each(|(at, entry)| {
            let is_change = matches!(entry.payload, Payload::Members(_));
            ensure(!is_change || Index(at) <= known, || {
                format!(
                    "{id} has committed the change in entry {at}, and has the members of {known}"
                )
            })
        })
    })
}
