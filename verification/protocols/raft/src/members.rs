//! Additional safety properties for a group whose members change.

use super::{Digits, Limits, Observed, RaftModel};
use quorate_machine::NodeId;
use quorate_model::{Property, State, ensure};
use quorate_raft::{Index, Payload, Progress, Raft, Role};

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
    all
}

/// Whether the operator requests several membership changes, so that a member can be removed and added again.
fn can_add_again(limits: &Limits) -> bool {
    limits.changes.len() > 1
}

pub(super) fn progress(raft: &Raft<Digits>) -> &[Progress] {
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
