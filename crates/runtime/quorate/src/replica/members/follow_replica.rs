//! A replica whose members are those of another replica on the same nodes.
//!
//! The follower is an ordinary Raft group and changes by its own joint consensus. Every member that sees a committed
//! membership in the followed log asks the follower's leader for the same change, until its own copy of the follower's
//! log has it. The leader does not act alone, because a leader that is being removed is never sent the entry that
//! completes its removal. A request names the entry that it replaces, so late and duplicate ones have no effect.

use crate::replica::members::Known;
use crate::replica::requests::relay::Relay;
use crate::replica::{ChangeError, MembersChange, Replica, Status};
use crate::{Bytes, GroupId, NodeId, StateMachine, Wire};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The time after which a request for a change is repeated: it may have been lost, or there was no leader.
pub(in crate::replica) const REPEAT_AFTER: Duration = Duration::from_millis(100);

/// A change waits at least this long for a group whose replica has failed, because a failed start is repeated.
const FAILED_FOR: Duration = Duration::from_secs(5);

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Gives this replica the members of `other`, now and after every [change](crate::replica::AsLeader::change_members). A change of
    /// `other` then ends only when this replica has changed too.
    ///
    /// Call it on every member, before [`Node::connect`](crate::Node::connect). `other` must run on the same node, and
    /// must not follow a third replica. If this replica does not use Raft, `other` refuses all changes.
    pub fn follow_members_of<T: StateMachine>(&self, other: &Replica<T>) {
        let own = self.0.shared.members();
        let (progress, watched) = watch::channel(own.borrow().clone());
        self.0.roster.mark_as_follower();
        other.0.roster.add_follower(own.clone());
        other
            .0
            .following_replicas
            .lock()
            .push((self.0.relay.group(), watched));
        let (group, shared) = (self.0.relay.group(), self.0.shared.clone());
        let status = Box::new(move || shared.status());
        other.0.roster.statuses.lock().push((group, status));
        other
            .0
            .roster
            .follower_protocols
            .lock()
            .push(self.consensus());
        let (target, roster) = (other.0.shared.members(), other.0.roster.clone());
        let (followed, protocol) = (Arc::downgrade(&other.0), self.consensus());
        let unlinked = roster.clone();
        self.node().on_removal(group, move || {
            unlinked.remove_follower(group, &own);
            unlinked.remove_protocol(protocol);
            if let Some(followed) = followed.upgrade() {
                (followed.following_replicas.lock()).retain(|(of, _)| *of != group);
            }
        });
        let context = |target: &Known| target.members.context.clone();
        let report = move |own: &Known| {
            roster.refresh();
            progress.send_replace(own.clone());
        };
        self.node().tasks().spawn(
            "member following",
            follow(self.0.relay.clone(), target, context, report),
        );
    }

    /// The group and the status of each replica on this node that [follows](Replica::follow_members_of) this one.
    pub fn following_replicas(&self) -> Vec<(GroupId, Status)> {
        let statuses = self.0.roster.statuses.lock();
        let statuses = statuses.iter();
        statuses.map(|(group, status)| (*group, status())).collect()
    }

    /// Waits until all following replicas have the members of `known`. It does not wait for one that still lacks a
    /// member that `change` removes: that member may have failed for good before the follower could add it.
    pub(in crate::replica) async fn replicas_followed(
        &self,
        known: &Known,
        change: &MembersChange,
    ) -> Result<(), ChangeError> {
        let followers = self.0.following_replicas.lock().clone();
        for (own, mut follower) in followers {
            let followed = follower.wait_for(|follower| {
                let mut removed = change.remove.iter();
                let is_missing = |id: &NodeId| {
                    known.members.voters.contains(id) && !follower.members.has_vote(*id)
                };
                has_followed(follower, known) || removed.any(is_missing)
            });
            tokio::select! {
                biased;
                followed = followed => drop(followed.map_err(|_| self.stopped_follower(own))?),
                group = self.failed_follower() => return Err(ChangeError::GroupFailed(group)),
            }
        }
        Ok(())
    }

    /// The error of a change whose following replica of `group` has stopped.
    fn stopped_follower(&self, group: GroupId) -> ChangeError {
        match self.node().is_shutting_down() {
            true => ChangeError::Stopped,
            false => ChangeError::GroupFailed(group),
        }
    }

    /// Returns once the replica of a following group has been failing for some time.
    async fn failed_follower(&self) -> GroupId {
        let failed = || {
            self.0
                .roster
                .failed_followers
                .lock()
                .values()
                .find_map(|it| *it)
        };
        loop {
            let before = failed();
            sleep(FAILED_FOR).await;
            if let Some(group) = failed().filter(|group| before == Some(*group)) {
                return group;
            }
        }
    }
}

/// Runs until one of the two replicas stops. `context` returns the context of the entry for a target, and `report` is
/// called with the follower's members after each change.
pub(in crate::replica) async fn follow<S: StateMachine<Command: Wire, Query: Wire>>(
    relay: Relay<S>,
    mut targets: watch::Receiver<Known>,
    context: fn(&Known) -> Bytes,
    report: impl Fn(&Known),
) {
    let mut members = relay.shared().members();
    loop {
        let own = members.borrow_and_update().clone();
        let target = targets.borrow_and_update().clone();
        report(&own);
        let voters = next_voters(&own, &target);
        if let Some(voters) = voters {
            relay.ask_for_members(own.index, voters.to_vec(), context(&target));
        }
        let changed = tokio::select! {
            changed = members.changed() => changed,
            changed = targets.changed() => changed,
            () = sleep(REPEAT_AFTER), if voters.is_some() => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

pub(in crate::replica) fn has_followed(own: &Known, target: &Known) -> bool {
    // A group that has never changed has nothing to follow, even on a node that has not been added yet.
    let has_voters = own.members.voters == target.members.voters || target.changes() == 0;
    own.is_settled() && own.changes() >= target.changes() && has_voters
}

/// The voters to ask for next; `None` if there is nothing to do now.
fn next_voters<'a>(own: &'a Known, target: &'a Known) -> Option<&'a [NodeId]> {
    let is_current = target.is_settled() && target.changes() >= own.changes();
    if !is_current || !own.is_committed || own.members.is_joint() || has_followed(own, target) {
        return None;
    }
    match &own.members.next {
        next if next.is_empty() => Some(&target.members.voters),
        next if *next == target.members.voters => None,
        // Abort a change that waits for a learner whom the target no longer has.
        _ => Some(&own.members.voters),
    }
}
