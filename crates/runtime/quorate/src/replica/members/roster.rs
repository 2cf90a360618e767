//! Applies the membership in a replica's log to the node's roster, which decides who may connect.

use crate::replica::Status;
use crate::replica::members::Known;
use crate::{GroupId, Node};
use parking_lot::Mutex;
use quorate_transport::Transport;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The link from one replica to the roster.
///
/// A member that has left the roster cannot exchange messages of any group. But a replica that
/// [follows](crate::replica::Replica::follow_members_of) this one may need that member's vote in order to remove it. So a removed
/// member leaves the roster only after all following replicas have committed their own removal of it.
pub(in crate::replica) struct RosterUpdates {
    transport: Transport,
    state: Mutex<State>,
    /// The group of each following replica, and a function that returns its status.
    pub(in crate::replica) statuses: Mutex<Vec<(GroupId, StatusOf)>>,
    /// The consensus protocol of each following replica.
    pub(in crate::replica) follower_protocols: Mutex<Vec<&'static str>>,
    /// For the catalog of each set, a group that cannot follow because its replica has failed.
    pub(in crate::replica) failed_followers: Mutex<BTreeMap<GroupId, Option<GroupId>>>,
}

type StatusOf = Box<dyn Fn() -> Status + Send>;

#[derive(Default)]
struct State {
    latest: Option<Known>,
    /// Until the node connects, more followers may be added.
    is_connected: bool,
    /// A follower's log admits members to the roster, but only the log that it follows removes them.
    is_of_follower: bool,
    followers: Vec<watch::Receiver<Known>>,
}

impl RosterUpdates {
    pub(in crate::replica) fn new(node: &Node) -> Arc<Self> {
        let updates = Arc::new(RosterUpdates {
            transport: node.transport().clone(),
            state: Mutex::default(),
            statuses: Mutex::default(),
            follower_protocols: Mutex::default(),
            failed_followers: Mutex::default(),
        });
        let connecting = updates.clone();
        node.on_connect(move || {
            connecting.state.lock().is_connected = true;
            connecting.refresh();
        });
        updates
    }

    /// Applies the latest membership entry of the replica's log.
    pub(in crate::replica) fn update(&self, known: Known) {
        self.state.lock().latest = Some(known);
        self.refresh();
    }

    /// Applies the latest entry again, after the members of a follower have changed.
    pub(in crate::replica) fn refresh(&self) {
        let state = self.state.lock();
        let Some(known) = &state.latest else { return };
        let may_leave = |member| {
            let has_removed = |follower: &watch::Receiver<Known>| {
                let follower = follower.borrow();
                follower.is_settled()
                    && follower.changes() >= known.changes()
                    && !follower.members.contains(member)
            };
            state.is_connected && !state.is_of_follower && state.followers.iter().all(has_removed)
        };
        self.transport.decide(known.roster_entries(may_leave));
    }

    pub(in crate::replica) fn add_follower(&self, members: watch::Receiver<Known>) {
        self.state.lock().followers.push(members);
    }

    /// Forgets the following replica of `group`, which has `members` and was removed.
    pub(in crate::replica) fn remove_follower(
        &self,
        group: GroupId,
        members: &watch::Receiver<Known>,
    ) {
        self.statuses.lock().retain(|(of, _)| *of != group);
        (self.state.lock().followers).retain(|it| !it.same_channel(members));
        self.refresh();
    }

    /// Forgets the protocol of one following replica.
    pub(in crate::replica) fn remove_protocol(&self, protocol: &str) {
        let mut protocols = self.follower_protocols.lock();
        if let Some(slot) = protocols.iter().position(|it| *it == protocol) {
            protocols.swap_remove(slot);
        }
    }

    pub(in crate::replica) fn mark_as_follower(&self) {
        self.state.lock().is_of_follower = true;
    }

    pub(in crate::replica) fn is_of_follower(&self) -> bool {
        self.state.lock().is_of_follower
    }
}
