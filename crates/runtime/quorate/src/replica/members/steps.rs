//! The steps in which a membership change is made if other groups follow it.
//!
//! A group passes its data from one [view](crate::protocol::views) to the next through the members that are in both, and a member that
//! leaves forgets it at once. So each step keeps enough old members that every majority of the new ones can
//! [stop](View::is_stopped_by) the old view. The group then survives the same failures as the log that decides the members.
//! A running member of three is therefore replaced in two steps: the new member is added, and then the old one is removed.

use crate::protocol::{View, majority};
use crate::replica::members::Known;
use crate::replica::{MembersChange, Replica, RoleName};
use crate::{Bytes, NodeId, StateMachine, Wire};
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause before a leader tries again to make the next step of an abandoned change.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The end of the context of an entry that is only one step of a change. The context is a protobuf message, and earlier
/// releases ignore this field.
#[derive(Message)]
struct Goal {
    /// The voters after the whole change.
    #[prost(uint32, repeated, tag = "15")]
    voters: Vec<u32>,
}

/// The groups that follow the members of a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Following {
    Nothing,
    /// Only other replicas, for which the roster keeps a leaving member.
    Replicas,
    Views,
}

impl Following {
    /// The voters to change to next on the way to `target`. Of the members that leave, only `answering` ones are kept for it.
    pub(super) fn step(
        self,
        voters: &[NodeId],
        target: &[NodeId],
        answering: &[NodeId],
    ) -> Vec<NodeId> {
        let view = View::new(0, voters.iter().copied());
        let new = target.iter().filter(|id| !voters.contains(id)).count();
        let is_safe = |members: usize| match self {
            Following::Nothing => true,
            Following::Replicas => view.is_stopped_by(members - new),
            Following::Views => view.is_stopped_by(majority(members).saturating_sub(new)),
        };
        let mut step = target.to_vec();
        for id in voters.iter().filter(|id| !target.contains(id)) {
            if !is_safe(step.len()) && (answering.contains(id) || self == Following::Replicas) {
                step.push(*id);
            }
        }
        step.sort_unstable();
        step
    }
}

/// Adds the voters after the whole change to the `context` of one of its steps.
pub(super) fn with_goal(context: &[u8], target: &[NodeId]) -> Bytes {
    let voters = target.iter().map(|id| id.0).collect();
    [context, &Goal { voters }.encode_to_vec()].concat().into()
}

impl Known {
    /// The rest of the change of which this entry has completed a step.
    fn rest_of_change(&self) -> Option<MembersChange> {
        let goal = Goal::decode(self.members.context.clone()).ok()?.voters;
        let voters = &self.members.voters;
        // A step whose new member was given up keeps its context, but the old member must then stay.
        let has_new_members = goal.iter().all(|id| voters.contains(&NodeId(*id)));
        let mut rest = MembersChange::default();
        rest.remove
            .extend(voters.iter().filter(|id| !goal.contains(&id.0)));
        let is_due = self.is_settled() && !goal.is_empty() && has_new_members;
        Some(rest).filter(|rest| is_due && !rest.remove.is_empty())
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    pub(super) fn following(&self) -> Following {
        if !self.0.followers.lock().is_empty() {
            Following::Views
        } else if !self.0.following_replicas.lock().is_empty() {
            Following::Replicas
        } else {
            Following::Nothing
        }
    }

    /// Makes the remaining steps of each change while this member leads, so that a change ends even if its caller is gone.
    pub(super) fn complete_changes(&self) -> impl Future<Output = ()> + Send + use<S> {
        let replica = Arc::downgrade(&self.0);
        let mut members = self.0.shared.members();
        async move {
            loop {
                let rest = members.borrow_and_update().rest_of_change();
                let Some(rest) = rest else {
                    match members.changed().await {
                        Ok(()) => continue,
                        Err(_) => return, // the replica has stopped
                    }
                };
                sleep(RETRY_AFTER).await;
                let Some(replica) = replica.upgrade().map(Replica) else {
                    return;
                };
                match members.has_changed() {
                    Ok(false) if replica.status().role == RoleName::Leader => tokio::select! {
                        // A refused step is tried again.
                        _ = replica.see_through(&rest, false) => {}
                        // Another change may have taken the place of this one.
                        _ = members.changed() => *replica.0.test_entry.lock() = None,
                    },
                    Ok(_) => {}
                    Err(_) => return,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;
    use quorate_raft::Members;

    fn ids(members: &[u32]) -> Vec<NodeId> {
        members.iter().copied().map(NodeId).collect()
    }

    /// The members after each step.
    fn steps(following: Following, from: &[u32], to: &[u32], down: &[u32]) -> Vec<Vec<u32>> {
        let (mut members, target) = (ids(from), ids(to));
        let mut steps = Vec::new();
        while members != target {
            let mut answering = members.clone();
            answering.retain(|id| !down.contains(&id.0));
            let step = following.step(&members, &target, &answering);
            assert_ne!(step, members, "from {from:?} to {to:?} without {down:?}");
            members = step;
            steps.push(members.iter().map(|member| member.0).collect());
        }
        steps
    }

    #[test]
    fn a_running_member_leaves_only_after_its_successor_has_the_views() {
        let replace = |following, down| steps(following, &[1, 2, 3], &[1, 2, 4], down);
        let two_steps = [vec![1, 2, 3, 4], vec![1, 2, 4]];
        assert_eq!(replace(Following::Views, &[]), two_steps);
        assert_eq!(replace(Following::Views, &[2]), two_steps);
        assert_eq!(replace(Following::Views, &[3]), [[1, 2, 4]]);
        assert_eq!(replace(Following::Replicas, &[]), [[1, 2, 4]]);
    }

    #[test]
    fn enough_members_stay_in_each_step() {
        for following in [Following::Replicas, Following::Views] {
            assert_eq!(
                steps(following, &[1, 2, 3], &[3], &[]),
                [vec![1, 3], vec![3]]
            );
        }
        let all = steps(Following::Replicas, &[1, 2, 3], &[4, 5, 6], &[]);
        assert_eq!(all, [vec![1, 2, 4, 5, 6], vec![4, 5, 6]]);
        assert_eq!(steps(Following::Nothing, &[1, 2, 3], &[4], &[]), [[4]]);
    }

    /// Tries every change from up to five of seven nodes, with every set of nodes down that both ends tolerate.
    #[test]
    fn running_members_can_stop_and_settle_each_view() {
        let set = |bits: u32| Vec::from_iter((1..=7).filter(|id| bits >> (id - 1) & 1 == 1));
        for (size, to, down) in (1..=5).flat_map(|size| {
            (1..128).flat_map(move |to| (0..1 << size).map(move |down| (size, to, down)))
        }) {
            let (mut old, to, down) = (set((1 << size) - 1), set(to), set(down));
            let running = |ids: &[u32]| ids.iter().filter(|id| !down.contains(id)).count();
            let works = |ids: &[u32]| running(ids) >= majority(ids.len());
            if !works(&old) || !works(&to) {
                continue;
            }
            for new in steps(Following::Views, &old, &to, &down) {
                let both = Vec::from_iter(old.iter().copied().filter(|id| new.contains(id)));
                let is_stopped = View::new(0, ids(&old)).is_stopped_by(running(&both));
                assert!(
                    is_stopped && works(&new),
                    "{old:?} to {new:?} without {down:?}"
                );
                old = new;
            }
        }
    }

    #[test]
    fn a_change_continues_only_if_its_new_member_has_a_vote() {
        let rest = |voters: &[u32], context: Bytes| {
            let known = Known {
                index: Index(1),
                members: Arc::new(Members::new(ids(voters), context)),
                is_committed: true,
            };
            known.rest_of_change().map(|it| Vec::from_iter(it.remove))
        };
        let plain = quorate_transport::Roster::default().encode_entries(1);
        let step = with_goal(&plain, &ids(&[1, 2, 4]));
        assert_eq!(rest(&[1, 2, 3, 4], step.clone()), Some(ids(&[3])));
        assert_eq!(rest(&[1, 2, 3], step), None);
        assert_eq!(rest(&[1, 2, 3, 4], plain), None);
    }
}
