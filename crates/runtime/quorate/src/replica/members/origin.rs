//! The first voters of a group, which are not in its log and must be the same on all members and at every start.
//!
//! - A group of a [`GroupSet`](crate::replica::GroupSet) has the voters that its catalog has recorded.
//! - Any other group has the cluster's founders. A member cannot choose the present voters instead: members that start the
//!   group before and after a change would count different majorities. So a group that is new after a membership change is
//!   *late*. It refuses requests until it has changed from the founders to the present voters.

use crate::node::{GroupFile, RAFT};
use crate::replica::members::Known;
use crate::replica::members::follow_replica;
use crate::replica::members::roster::RosterUpdates;
use crate::replica::outputs::Shared;
use crate::replica::requests::relay::Relay;
use crate::replica::{ConsensusError, Replica, StartError, Unsupported};
use crate::{Bytes, GroupId, Node, NodeId, StateMachine, Wire};
use parking_lot::Mutex;
use quorate_process::task;
use quorate_raft::Members;
use quorate_transport::{Roster, Transport};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::sleep;

/// How a group of a set begins.
#[derive(Clone)]
pub(in crate::replica) struct Plan {
    /// The first voters; `None` if this node is not among them.
    pub(in crate::replica) voters: Option<Vec<NodeId>>,
    /// The number of membership changes that have led to those voters.
    pub(in crate::replica) changes: u64,
    /// The members to follow.
    pub(in crate::replica) target: watch::Receiver<Known>,
    /// The group's own members and its protocol, once a replica has started.
    pub(in crate::replica) started: Option<(watch::Receiver<Known>, &'static str)>,
}

/// The plans of the groups that are about to start on a node.
pub(in crate::replica) type Plans = Mutex<BTreeMap<GroupId, Plan>>;

/// The first voters of `group`; `None` if this node waits until the group adds it.
pub(in crate::replica) fn first_voters(
    node: &Node,
    group: GroupId,
    protocol: &'static str,
) -> Result<Option<Vec<NodeId>>, ConsensusError> {
    node.check_not_removed(group).map_err(StartError::from)?;
    let planned = node.replicas().plans.lock().get(&group).cloned();
    let voters = match planned {
        Some(plan) => plan.voters,
        None if node.is_reserved(group) => {
            let why = format!("{group} belongs to a GroupSet, which starts it");
            return Err(StartError::unreadable(io::Error::other(why)).into());
        }
        None if node.has_joined() => None,
        None => {
            let founders = node.founders();
            let has_changed = !node.members().keys().eq(&founders);
            if has_changed && !node.has_history(group).map_err(StartError::unreadable)? {
                Unsupported::check(protocol, Unsupported::MEMBERSHIP_CHANGES)?;
                let mark = GroupFile::Late.path(&node.options().data, group);
                quorate_process::disk::replace(&mark, &[]).map_err(StartError::unreadable)?;
            }
            Some(founders)
        }
    };
    if voters.is_none() {
        Unsupported::check(protocol, Unsupported::MEMBERSHIP_CHANGES)?;
    }
    Ok(voters)
}

/// The context of a membership entry that counts `changes`. It has no roster entries, so the group never admits a node to the
/// cluster or removes one.
pub(in crate::replica) fn bare_context(changes: u64) -> Bytes {
    Roster::default().encode_entries(changes)
}

/// The way in which a group gets its voters.
pub(in crate::replica) enum Origin {
    Founders,
    /// With the file that marks the group as late.
    Late(PathBuf),
    Planned(Plan),
}

impl Origin {
    /// Call it after [`first_voters`].
    pub(in crate::replica) fn of(node: &Node, group: GroupId) -> Self {
        if let Some(plan) = node.replicas().plans.lock().get(&group) {
            return Origin::Planned(plan.clone());
        }
        let mark = GroupFile::Late.path(&node.options().data, group);
        match mark.exists() {
            true => Origin::Late(mark),
            false => Origin::Founders,
        }
    }

    /// The membership before the first entry of the log.
    pub(in crate::replica) fn first_members(&self, voters: Vec<NodeId>) -> Known {
        let mut known = Known::founders(voters.clone());
        if let Origin::Planned(plan) = self {
            known.members = Arc::new(Members::new(voters, bare_context(plan.changes)));
        }
        known
    }

    /// Makes a late group refuse requests.
    pub(in crate::replica) fn restrain<S: StateMachine>(&self, shared: &Shared<S>) {
        shared.waiting.set_paused(matches!(self, Origin::Late(_)));
    }

    /// Starts the task that changes the voters of `replica`, if it needs one.
    pub(in crate::replica) fn follow<S>(self, replica: &Replica<S>)
    where
        S: StateMachine<Command: Wire, Query: Wire>,
    {
        let (node, relay) = (replica.node(), replica.0.relay.clone());
        match self {
            Origin::Founders => {}
            Origin::Late(mark) => {
                let (transport, roster) = (node.transport().clone(), replica.0.roster.clone());
                node.tasks()
                    .spawn("late group", catch_up(relay, transport, roster, mark));
            }
            Origin::Planned(Plan { target, .. }) => {
                replica.0.roster.mark_as_follower();
                if let Some(plan) = node.replicas().plans.lock().get_mut(&relay.group()) {
                    plan.started = Some((relay.shared().members(), replica.consensus()));
                }
                if replica.consensus() == RAFT {
                    let context = |target: &Known| bare_context(target.changes());
                    node.tasks().spawn(
                        "member following",
                        follow_replica::follow(relay, target, context, |_| ()),
                    );
                }
            }
        }
    }
}

/// Changes a late group to the present voters, and then lets it take requests.
async fn catch_up<S: StateMachine<Command: Wire, Query: Wire>>(
    relay: Relay<S>,
    transport: Transport,
    roster: Arc<RosterUpdates>,
    mark: PathBuf,
) {
    let (group, mut members) = (relay.group(), relay.shared().members());
    tracing::warn!(%group, "the group is new and the cluster's members have changed: it refuses requests until all present members run it and a majority of the founders has added them");
    loop {
        let own = members.borrow_and_update().clone();
        let seats = transport.roster().unwrap_or_default();
        let present: Vec<NodeId> = seats.present().map(|(member, _)| member).collect();
        if own.is_settled() && own.members.voters == present {
            break;
        }
        // A group that follows another replica asks for the change by itself.
        if own.is_settled() && !roster.is_of_follower() {
            relay.ask_for_members(own.index, present, Bytes::new());
        }
        tokio::select! {
            changed = members.changed() => if changed.is_err() { return },
            () = sleep(follow_replica::REPEAT_AFTER) => {}
        }
    }
    // If the mark survives, the next start only repeats the check.
    let _ = task::spawn_blocking(move || std::fs::remove_file(mark)).await;
    relay.shared().waiting.set_paused(false);
    tracing::info!(%group, "the group has the present voters and takes requests");
}
