//! Groups of other protocols whose members are those of a replica.

use super::steps::Following;
use crate::node::{Finding, OVERDUE, Severity};
use crate::protocol::View;
use crate::replica::{ChangeError, Replica};
use crate::{Node, NodeId, StateMachine, Wire};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A group that has not settled this long after a change, or after a start, counts as stopped.
const STOPPED_AFTER: Duration = Duration::from_secs(10);

/// The interval at which a change checks whether it waits for a stopped group.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A group that follows the members of a replica, see [`Replica::share_members_with`]. Its machine is one of [`views`](crate::protocol::views).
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

    /// Whether the finding `view_stopped` reports that the group is late in settling. A group that keeps working meanwhile,
    /// or reports the delay itself, returns false.
    #[doc(hidden)]
    fn is_reported_when_late(&self) -> bool {
        true
    }

    /// Reports that the member was removed under every [name](View::name) below `name`. One that joins again with its data
    /// directory may still be in such a view, and will forget what it does there. So it must not acknowledge anything on its own.
    #[doc(hidden)]
    fn require_name(&self, _name: NodeId) {}
}

/// The progress of a [`MembersListener`].
#[derive(Clone)]
pub(in crate::replica) struct Follower {
    settled: watch::Receiver<u64>,
    /// The view in which the group should have settled by now.
    stopped_for: Arc<Mutex<Option<View>>>,
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Has `follower` follow the members of this replica, from now on and in every change. The same groups have to follow on all members.
    pub fn share_members_with(&self, follower: impl MembersListener) {
        let mut progress = Follower {
            settled: follower.settled(),
            stopped_for: Arc::default(),
        };
        if self.following() != Following::Views {
            let changes = self.complete_changes();
            self.node().tasks().spawn("member changes", changes);
        }
        self.0.followers.lock().push(progress.clone());
        let roster = self.node().transport().roster();
        if let Some(own) = roster.and_then(|mut roster| roster.seats.remove(&self.id())) {
            let NodeId(latest) = own.name.unwrap_or(self.id());
            follower.require_name(NodeId(latest.saturating_add(own.left.into())));
        }
        let (replica, settled) = (Arc::downgrade(&self.0), follower.settled());
        if follower.delays_restores() {
            self.node().refuse_restores_while(move || {
                let replica = replica.upgrade().map(Replica);
                replica.is_some_and(|replica| replica.is_changing(*settled.borrow()))
            });
        }
        let (id, mut members) = (self.id(), self.0.shared.members());
        self.node().tasks().spawn("member views", async move {
            let mut awaited = None;
            loop {
                let view = members.borrow_and_update().view();
                if let Some(view) = view.filter(|view| view.number > 0) {
                    follower.enter(view.clone());
                    awaited =
                        Some(view).filter(|it| it.has(id) && follower.is_reported_when_late());
                }
                tokio::select! {
                    () = progress.watch(awaited.as_ref()) => {}
                    changed = members.changed() => if changed.is_err() {
                        return; // the replica has stopped
                    },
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

    /// Waits until all followers have come to `view`: only then may the members change again. Fails if a follower has
    /// stopped while a member is down, because it may wait for that member for ever.
    pub(in crate::replica) async fn followed(&self, view: &View) -> Result<(), ChangeError> {
        let followers = self.0.followers.lock().clone();
        for Follower {
            mut settled,
            stopped_for,
        } in followers
        {
            loop {
                let followed = settled.wait_for(|settled| *settled >= view.number);
                match timeout(LOOK_EVERY, followed).await.map(|it| it.is_ok()) {
                    Ok(true) => break,
                    Ok(false) => return Err(ChangeError::Stopped),
                    Err(_) => {}
                }
                let stopped_for = stopped_for.lock().clone();
                if let Some(member) = stopped_for.and_then(|view| silent_member(self.node(), &view))
                {
                    return Err(ChangeError::ViewStopped(member));
                }
            }
        }
        Ok(())
    }
}

impl<S: StateMachine> Replica<S> {
    /// Reports that a follower has been waiting for its next view for too long.
    pub(in crate::replica) fn view_finding(&self) -> Option<Finding> {
        let followers = self.0.followers.lock().clone();
        let view = followers
            .iter()
            .find_map(|it| it.stopped_for.lock().clone())?;
        let cause = match silent_member(self.node(), &view) {
            Some(NodeId(member)) => format!("start member {member}, whose records may be needed"),
            None => "their records are still being copied, or too few members have them".to_owned(),
        };
        let message = format!(
            "member {} cannot complete the latest membership change, so services that follow the members, such as registers and \
             the feed, are stopped: {cause}",
            self.id().0
        );
        Some(Finding::new("view_stopped", Severity::Degraded, message))
    }
}

/// A member of `view` that does not answer.
fn silent_member(node: &Node, view: &View) -> Option<NodeId> {
    let (peers, silences) = (node.transport().stats(), node.peer_silences());
    let is_silent = |id: &NodeId| {
        peers.get(id).is_none_or(|peer| !peer.connected)
            || silences.get(id).is_some_and(|silence| *silence >= OVERDUE)
    };
    let mut others = view.members.iter().copied().filter(|id| *id != node.id());
    others.find(is_silent)
}

impl Follower {
    /// Sets `stopped_for` while the group is late in settling in `view`. Never returns.
    async fn watch(&mut self, view: Option<&View>) {
        if let Some(view) = view {
            let is_settled = |settled: &u64| *settled >= view.number;
            if timeout(STOPPED_AFTER, self.settled.wait_for(is_settled))
                .await
                .is_err()
            {
                *self.stopped_for.lock() = Some(view.clone());
                // An error means that the group has stopped, which its owner reports.
                let _ = self.settled.wait_for(is_settled).await;
            }
        }
        *self.stopped_for.lock() = None;
        std::future::pending().await
    }
}
