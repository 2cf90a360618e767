//! The operations of a test cluster that concern one replicated group: finding its leader, and changing its members.

use super::{Cluster, ClusterError, StateHandle};
use crate::protocol::majority;
use crate::replica::{ChangeError, MembersChange, NotReady, RoleName, Status};
use crate::{NodeId, Replica, StateMachine, Wire};
use std::time::Duration;

/// One member's replica of a group, as far as a [`Cluster`] needs it.
///
/// If your start function returns a type of your own, either implement this trait by delegation, or use the methods that
/// select a replica, such as [`Cluster::leader_of`].
pub trait Group {
    /// See [`Replica::status`].
    fn status(&self) -> Status;

    /// See [`Replica::voters`].
    fn voters(&self) -> Vec<NodeId>;

    /// See [`AsLeader::change_members`](crate::replica::AsLeader::change_members).
    fn change_members(
        &self,
        change: &MembersChange,
    ) -> impl Future<Output = Result<Vec<NodeId>, ChangeError>>;

    /// See [`Replica::ready`].
    fn ready(&self, max_wait: Duration) -> impl Future<Output = Result<(), NotReady>>;

    /// Lets [`Cluster::ready`] compare the states of two programs. With `None` they are not compared.
    fn state_handle(&self) -> Option<StateHandle>;
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Group for Replica<S> {
    fn status(&self) -> Status {
        Replica::status(self)
    }

    fn voters(&self) -> Vec<NodeId> {
        Replica::voters(self)
    }

    async fn change_members(&self, change: &MembersChange) -> Result<Vec<NodeId>, ChangeError> {
        self.as_leader().change_members(change).await
    }

    async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        Replica::ready(self, max_wait).await
    }

    fn state_handle(&self) -> Option<StateHandle> {
        StateHandle::of(self)
    }
}

impl<T: Group + Send + 'static> Cluster<T> {
    /// Waits for a leader that a majority follows over links that are not cut, and returns its id. So the call never
    /// returns a leader that the test has just isolated or crashed.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Timeout`] if there is no such leader in time.
    pub async fn leader(&self) -> Result<NodeId, ClusterError> {
        self.leader_of(|service| service).await
    }

    /// Waits until a running member can serve. [`Cluster::restart`] does not, because the member may need others that
    /// are still down.
    ///
    /// In a [cluster with two versions](Cluster::start_two_versions), this also compares the member's state with that of a
    /// member which runs the other program. That needs a state machine in memory with snapshots, and is skipped if no such member
    /// catches up within ten seconds.
    ///
    /// # Errors
    ///
    /// [`ClusterError::NotReady`] with the reason, or [`ClusterError::ProgramsDiffer`].
    pub async fn ready(&self, id: NodeId) -> Result<(), ClusterError> {
        self[id].ready(self.options.timeout).await?;
        self.compare_programs(id).await
    }

    /// Starts a new member with the next unused id, and returns that id once the member votes.
    ///
    /// # Errors
    ///
    /// If the member cannot start, or the leader refuses the change. Only Raft can change its members.
    pub async fn add_member(&mut self) -> Result<NodeId, ClusterError> {
        self.add_member_to(|service| service).await
    }

    /// Removes a member from the group, and crashes it if it still runs.
    ///
    /// # Errors
    ///
    /// If the leader refuses the change. Only Raft can change its members.
    pub async fn remove_member(&mut self, id: NodeId) -> Result<(), ClusterError> {
        self.remove_member_from(id, |service| service).await
    }
}

impl<T: Send + 'static> Cluster<T> {
    /// [`Cluster::leader`] for the replica that `group` selects from a member's service.
    ///
    /// # Errors
    ///
    /// See [`Cluster::leader`].
    pub async fn leader_of<G: Group>(
        &self,
        group: impl Fn(&T) -> &G,
    ) -> Result<NodeId, ClusterError> {
        let find = async || self.current_leader(&group);
        self.wait_for("a majority follows a leader", find).await
    }

    /// [`Cluster::leader`] for a replica that `find` looks up, such as one of a [`GroupSet`](crate::replica::GroupSet). A member for
    /// which it returns `None` counts as down.
    ///
    /// # Errors
    ///
    /// See [`Cluster::leader`].
    pub async fn leader_among<G: Group>(
        &self,
        find: impl Fn(&T) -> Option<G>,
    ) -> Result<NodeId, ClusterError> {
        let attempt = async || {
            let groups = self.running().filter_map(|(_, service)| find(service));
            self.leader_in(Vec::from_iter(groups).iter())
        };
        self.wait_for("a majority follows a leader", attempt).await
    }

    /// [`Cluster::add_member`] for the replica that `group` selects: the one that the others
    /// [follow](Replica::follow_members_of).
    ///
    /// # Errors
    ///
    /// See [`Cluster::add_member`].
    pub async fn add_member_to<G: Group>(
        &mut self,
        group: impl Fn(&T) -> &G,
    ) -> Result<NodeId, ClusterError> {
        let id = self.start_joiner().await?;
        let find_request = async || {
            let nodes = self.running().map(|(member, _)| self.node(member));
            let mut joiners = nodes.flat_map(|node| node.joiners());
            joiners.find(|joiner| joiner.member == id)
        };
        let joiner = self.wait_for("the new member asks to join", find_request);
        let change = MembersChange {
            add: vec![joiner.await?],
            ..MembersChange::default()
        };
        self.change(&group, &change).await?;
        let votes = async || group(&self[id]).voters().contains(&id);
        self.wait_until("the new member votes", votes).await?;
        Ok(id)
    }

    /// [`Cluster::remove_member`] for the replica that `group` selects: the one that the others
    /// [follow](Replica::follow_members_of).
    ///
    /// # Errors
    ///
    /// See [`Cluster::remove_member`].
    pub async fn remove_member_from<G: Group>(
        &mut self,
        id: NodeId,
        group: impl Fn(&T) -> &G,
    ) -> Result<(), ClusterError> {
        let change = MembersChange {
            remove: [id].into(),
            ..MembersChange::default()
        };
        self.change(&group, &change).await?;
        self.crash(id).await
    }

    /// Submits `change` to each leader in turn, until one has completed or refused it.
    async fn change<G: Group>(
        &self,
        group: &impl Fn(&T) -> &G,
        change: &MembersChange,
    ) -> Result<(), ClusterError> {
        let attempt = async || {
            let leader = self.current_leader(group)?;
            match group(&self[leader]).change_members(change).await {
                Err(
                    ChangeError::NotLeader { .. } | ChangeError::Stopped | ChangeError::UnderWay(_),
                ) => None,
                // A member that has just been restarted may not have connected yet.
                Err(ChangeError::TooFew { .. }) if self.is_connecting(leader) => None,
                result => Some(result),
            }
        };
        self.wait_for("the members have changed", attempt).await??;
        Ok(())
    }

    /// Whether `id` lacks a connection to a peer that runs and is not cut off.
    fn is_connecting(&self, id: NodeId) -> bool {
        let mut peers = self.node(id).transport().stats().into_iter();
        peers.any(|(peer, link)| {
            !link.connected && self.is_running(peer) && self.is_connected(id, peer)
        })
    }

    fn current_leader<G: Group>(&self, group: &impl Fn(&T) -> &G) -> Option<NodeId> {
        self.leader_in(self.running().map(|(_, service)| group(service)))
    }

    fn leader_in<'a, G: Group + 'a>(&self, groups: impl Iterator<Item = &'a G>) -> Option<NodeId> {
        let (statuses, voters): (Vec<Status>, Vec<_>) =
            groups.map(|it| (it.status(), it.voters())).unzip();
        let has_majority = |(leader, voters): &(&Status, &Vec<NodeId>)| {
            let followers = statuses.iter().filter(|member| {
                (member.term, member.leader) == (leader.term, Some(leader.id))
                    && voters.contains(&member.id)
                    && self.is_connected(member.id, leader.id)
            });
            voters.contains(&leader.id) && followers.count() >= majority(voters.len())
        };
        let leaders = statuses
            .iter()
            .zip(&voters)
            .filter(|it| it.0.role == RoleName::Leader);
        let leader = leaders.filter(has_majority).max_by_key(|it| it.0.term);
        leader.map(|(leader, _)| leader.id)
    }
}
