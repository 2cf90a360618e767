//! Groups of other protocols whose members are those of a replica.

use crate::replica::members::Known;
use crate::replica::{Replica, SubmitError};
use crate::{NodeId, StateMachine, View, Wire};
use quorate_process::task;
use std::sync::Arc;
use tokio::sync::watch;

/// A group that follows the members of a replica, see [`Replica::share_members_with`]. Its machine is one of [`views`](crate::views).
pub trait MembersListener: Send + 'static {
    /// Reports the current members. Called again with the same view after a restart.
    fn enter(&self, view: View);

    /// The number of the latest view that a majority of its members has entered; 0 at first.
    fn settled(&self) -> watch::Receiver<u64>;

    /// Whether the restore of a member must wait until the group has settled. A group that restored members drop out of
    /// may never settle again.
    #[doc(hidden)]
    fn delays_restores(&self) -> bool {
        true
    }
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Has `follower` follow the members of this replica, from now on and in every change. The same groups have to follow on all members.
    pub fn share_members_with(&self, follower: impl MembersListener) {
        self.0.followers.lock().push(follower.settled());
        let (replica, settled) = (Arc::downgrade(&self.0), follower.settled());
        if follower.delays_restores() {
            self.node().refuse_restores_while(move || {
                let replica = replica.upgrade().map(Replica);
                replica.is_some_and(|replica| replica.is_changing(*settled.borrow()))
            });
        }
        let mut members = self.0.shared.members();
        task::spawn(async move {
            loop {
                let view = members.borrow_and_update().view();
                if let Some(view) = view.filter(|view| view.number > 0) {
                    follower.enter(view);
                }
                if members.changed().await.is_err() {
                    return; // the replica has stopped
                }
            }
        });
    }

    /// Whether a membership change is under way, for a follower whose latest settled view is `settled`.
    fn is_changing(&self, settled: u64) -> bool {
        let known = self.0.shared.members().borrow().clone();
        // After a restart, a member learns only from a majority that the last change is complete. Without a leader
        // the majority may depend on the member that is to be restored, so the log alone decides.
        let is_complete = known.view().is_some_and(|view| view.number <= settled);
        !known.members.is_settled() || self.status().leader.is_some() && !is_complete
    }

    /// Waits until all followers have come to `view`: only then may the members change again.
    pub(in crate::replica) async fn followed(&self, view: &View) -> Result<(), SubmitError> {
        let followers = self.0.followers.lock().clone();
        for mut settled in followers {
            let followed = settled.wait_for(|settled| *settled >= view.number);
            followed.await.map_err(|_| SubmitError::Stopped)?;
        }
        Ok(())
    }

    /// The members to change to next on the way to `target`. What followers know passes from one view to the next by those who are in both, so
    /// enough of them have to stay each time.
    pub(in crate::replica) fn next_step(&self, known: &Known, target: &[NodeId]) -> Vec<NodeId> {
        let is_alone =
            self.0.followers.lock().is_empty() && self.0.following_replicas.lock().is_empty();
        match is_alone || !known.is_settled() {
            true => target.to_vec(),
            false => step(&known.members.voters, target),
        }
    }
}

fn step(voters: &[NodeId], target: &[NodeId]) -> Vec<NodeId> {
    let (stay, go): (Vec<NodeId>, Vec<NodeId>) =
        voters.iter().partition(|member| target.contains(member));
    let view = View::new(0, voters.iter().copied());
    if view.is_stopped_by(stay.len()) {
        return target.to_vec();
    }
    let mut step = [target, &go].concat();
    if step.len() == voters.len() {
        // Those who come are there: as many go as may.
        let needed = (0..).find(|stay| view.is_stopped_by(*stay));
        step.truncate(needed.unwrap_or(voters.len()));
    }
    step.sort_unstable();
    step
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members after each step.
    fn steps(from: &[u32], to: &[u32]) -> Vec<Vec<u32>> {
        let ids = |members: &[u32]| members.iter().copied().map(NodeId).collect::<Vec<_>>();
        let (mut members, target) = (ids(from), ids(to));
        let mut steps = Vec::new();
        while members != target {
            members = step(&members, &target);
            steps.push(members.iter().map(|member| member.0).collect());
        }
        steps
    }

    #[test]
    fn enough_members_stay_in_each_step() {
        assert_eq!(steps(&[1, 2, 3], &[1, 2, 4]), [[1, 2, 4]]);
        assert_eq!(steps(&[1, 2, 3], &[3]), [vec![1, 3], vec![3]]);
        let all = steps(&[1, 2, 3], &[4, 5, 6]);
        assert_eq!(all, [vec![1, 2, 3, 4, 5, 6], vec![4, 5, 6]]);
    }
}
