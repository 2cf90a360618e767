//! Membership of a replica's group: the members according to its log, and membership changes.

pub(super) mod follow;
pub(super) mod follow_replica;
pub(super) mod origin;
pub(super) mod roster;
mod steps;

use super::{Relay, Replica, RequestError, SubmitError, Unsupported};
use crate::node::MembershipStatus;
use crate::protocol::{View, majority};
use crate::replica::RoleName;
use crate::{Bytes, GroupId, Index, NodeId, StateMachine, Wire};
use quorate_raft::{Command, Members};
use quorate_transport::{Joiner, Roster, RosterEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use steps::Following;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause before a leader is asked again that has just been elected.
const PAUSE: Duration = Duration::from_millis(50);

/// Members to add and to remove in one change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembersChange {
    /// Nodes that have asked to become members, see [`Node::joiners`](crate::Node::joiners).
    pub add: Vec<Joiner>,
    /// Members to remove.
    pub remove: BTreeSet<NodeId>,
}

/// Why members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// This member does not lead. A change that has begun may still take effect, because the next leader continues it. Repeat the
    /// call there to learn the result.
    #[error("{}", RequestError::NotLeader { leader: *.leader })]
    NotLeader {
        /// The leader to try next, if known.
        leader: Option<NodeId>,
    },
    /// The replica has stopped. A change that has begun may still take effect.
    #[error("{}", RequestError::Stopped)]
    Stopped,
    /// Members can be changed only once the cluster is founded.
    #[error("members cannot be changed now: {0}")]
    NotFounded(MembershipStatus),
    /// There is no such member.
    #[error("there is no member {}", .0.0)]
    NoMember(NodeId),
    /// There is a member with this number, which has another data directory.
    #[error("member {} exists already, with another data directory", .0.0)]
    Exists(NodeId),
    /// No member would be left.
    #[error("no member would be left")]
    Nobody,
    /// Too few members of the new configuration answer: the cluster would be unavailable.
    #[error("the cluster would be unavailable: after the change {answering} of {members} members would answer, and {} are needed", majority(*members))]
    TooFew {
        /// The number of members after the change.
        members: usize,
        /// The number of those that are connected, and acknowledge a new entry within three seconds.
        answering: usize,
    },
    /// Another change has to end first.
    #[error("another change has not ended yet: {0:?}")]
    UnderWay(Arc<Members>),
    /// This replica [follows](Replica::follow_members_of) the members of another one.
    #[error("this replica follows the members of another one: change the members there")]
    Follows,
    /// The change was aborted: a new member, which must first catch up with the log, does not answer. That decision is
    /// committed, so no later leader adds the member.
    #[error(
        "a new member does not answer, and the change was given up. Start the new one again, with --join"
    )]
    GivenUp,
    /// The replica of a group in a [`GroupSet`](crate::replica::GroupSet) has stopped on this member, or cannot be started. So this
    /// member cannot see whether that group has changed. A change that has begun continues on the other members.
    #[error(
        "group {} has failed on this member, so the change cannot be completed here. Repeat it at another leader, or after a \
         restart of this member", .0.0
    )]
    GroupFailed(GroupId),
    /// A group that [follows](Replica::share_members_with) the members has not entered the view of the latest change, and this
    /// member of that view does not answer. That change cannot be undone, and no further one can begin.
    #[error(
        "the latest membership change is not complete, and the services that follow the members are stopped: start member {}, \
         and repeat the command", .0.0
    )]
    ViewStopped(NodeId),
    /// The protocol of this replica, or of one that follows it, has fixed members.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// The members as of an entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    pub(crate) index: Index,
    pub(crate) members: Arc<Members>,
    pub(crate) is_committed: bool,
}

impl Known {
    /// The members at first.
    pub(super) fn founders(founders: impl IntoIterator<Item = NodeId>) -> Self {
        Known {
            index: Index(0),
            members: Arc::new(Members::new(founders, Bytes::new())),
            is_committed: true,
        }
    }

    /// Whether no change is under way.
    pub(crate) fn is_settled(&self) -> bool {
        self.is_committed && self.members.is_settled()
    }

    /// The entry's context: the roster entries, and the number of changes.
    fn context(&self) -> (BTreeMap<NodeId, RosterEntry>, u64) {
        let context = Roster::decode_entries(self.members.context.clone());
        context.unwrap_or_else(|error| {
            tracing::error!(index = %self.index, %error, "cannot decode the members' addresses in a membership entry");
            Default::default()
        })
    }

    /// The membership as a view for groups of other protocols; `None` while a change is under way.
    pub(super) fn view(&self) -> Option<View> {
        let (entries, changes) = self.context();
        let voters = self.members.voters.iter().copied();
        let names = entries
            .into_iter()
            .filter_map(|(member, entry)| Some((member, entry.name?)));
        self.is_settled()
            .then(|| View::new(changes, voters).with_names(names))
    }

    /// The number of membership changes up to and including this one.
    pub(super) fn changes(&self) -> u64 {
        self.context().1
    }

    /// The roster entries, according to this log entry. Non-members, including new ones that did not answer, count as
    /// having left once the change cannot be undone and `may_leave` agrees.
    pub(super) fn roster_entries(
        &self,
        may_leave: impl Fn(NodeId) -> bool,
    ) -> BTreeMap<NodeId, RosterEntry> {
        let (entries, _) = self.context();
        let entries = entries.into_iter().filter_map(|(member, entry)| {
            if self.members.contains(member) {
                Some((member, entry))
            } else if entry.left || (self.is_settled() && may_leave(member)) {
                Some((member, entry.marked_as_left()))
            } else {
                None
            }
        });
        entries.collect()
    }
}

impl MembersChange {
    /// The voters after the change.
    fn applied_to(&self, voters: &[NodeId]) -> Vec<NodeId> {
        let mut changed: BTreeSet<NodeId> = voters.iter().copied().collect();
        changed.extend(self.add.iter().map(|joiner| joiner.member));
        changed.retain(|member| !self.remove.contains(member));
        changed.into_iter().collect()
    }

    /// Whether a new member is not among the voters.
    fn lacks_new(&self, voters: &[NodeId]) -> bool {
        let mut new = self.add.iter();
        new.any(|joiner| !voters.contains(&joiner.member))
    }

    /// Whether to go from `old` to `new` members is a part of this change.
    fn has_step(&self, old: &[NodeId], new: &[NodeId]) -> bool {
        let mut comes = new.iter().filter(|member| !old.contains(member));
        let mut goes = old.iter().filter(|member| !new.contains(member));
        old != new
            && comes.all(|member| self.add.iter().any(|joiner| joiner.member == *member))
            && goes.all(|member| self.remove.contains(member))
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> super::AsLeader<'_, S> {
    /// Changes the membership, and returns the new members once the change is irreversible. If another
    /// leader is elected meanwhile, it completes the change. The same change may be retried at
    /// any leader.
    ///
    /// New members are sent the state and the log first, and then get a vote. The change is safe however many members
    /// are added and removed at once. With [followers](Replica::share_members_with) it is done in as many steps as they need, and
    /// ends when they have followed. The same holds for replicas that [follow](Replica::follow_members_of) this one; any other
    /// replica of the node keeps its members.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub async fn change_members(self, change: &MembersChange) -> Result<Vec<NodeId>, ChangeError> {
        self.0.see_through(change, false).await
    }

    /// Waits for the end of a change that was seen in progress. Does not restart it if it was aborted meanwhile.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub async fn wait_for_members_change(
        self,
        change: &MembersChange,
    ) -> Result<Vec<NodeId>, ChangeError> {
        self.0.see_through(change, true).await
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    async fn see_through(
        &self,
        change: &MembersChange,
        mut has_begun: bool,
    ) -> Result<Vec<NodeId>, ChangeError> {
        let following = self.0.roster.follower_protocols.lock().clone();
        for consensus in following.into_iter().chain([self.consensus()]) {
            Unsupported::check(consensus, Unsupported::MEMBERSHIP_CHANGES)?;
        }
        if self.0.roster.is_of_follower() {
            return Err(ChangeError::Follows);
        }
        let relay = &self.0.relay;
        let mut members = relay.members();
        let mut leadership = self.0.shared.leadership();
        // The members that answered when the entry at this index was the latest.
        let mut tested: Option<(Index, Vec<NodeId>)> = None;
        loop {
            let status = self.status();
            if status.role != RoleName::Leader {
                let leader = status.leader;
                return Err(ChangeError::NotLeader { leader });
            }
            self.check_known(change)?;
            let known = members.borrow_and_update().clone();
            let voters = known.members.settled().voters;
            let target = change.applied_to(&voters);
            let is_target = target == voters;
            if let Some(view) = known.view() {
                self.followed(&view).await?;
                self.replicas_followed(&known, change).await?;
                if is_target {
                    return Ok(target);
                }
            }
            let is_step = change.has_step(&known.members.voters, &voters);
            // New members that are learning may be given up.
            let is_taken_back = !known.members.next.is_empty() && target == known.members.voters;
            if !known.members.is_settled() && !is_target && !is_taken_back && !is_step {
                return Err(ChangeError::UnderWay(known.members));
            }
            if known.is_settled() || (is_taken_back && known.is_committed) {
                if has_begun && !is_taken_back && change.lacks_new(&voters) {
                    return Err(ChangeError::GivenUp);
                }
                // An impossible change is refused before its first step.
                let whole = self.roster_entries_for(change, &target, &known)?;
                let following = self.following();
                let step = match &tested {
                    _ if !known.is_settled() => target.clone(),
                    Some((index, answering)) if *index == known.index => {
                        following.step(&voters, &target, answering)
                    }
                    _ => {
                        let has_views = following == Following::Views;
                        let answering = self.test_members(&voters, &target, has_views).await?;
                        tested = Some((known.index, answering));
                        continue;
                    }
                };
                let context = match step == target {
                    true => whole,
                    false => {
                        steps::with_goal(&self.roster_entries_for(change, &step, &known)?, &target)
                    }
                };
                match relay.propose_members(&known, step, context).await {
                    // The leader has just been elected, or a new member did not answer.
                    Err(SubmitError::Busy) if members.borrow().index == known.index => {
                        sleep(PAUSE).await;
                        continue;
                    }
                    // The change was given up, or another call has changed the members. Only the members that result
                    // show whether the new ones have been added.
                    Err(SubmitError::Busy | SubmitError::Declined) => {
                        has_begun = true;
                        continue;
                    }
                    Err(SubmitError::Unknown) | Ok(()) => continue,
                    Err(SubmitError::NotLeader { leader }) => {
                        return Err(ChangeError::NotLeader { leader });
                    }
                    Err(SubmitError::Stopped) => return Err(ChangeError::Stopped),
                }
            }
            has_begun |= is_target || is_step;
            let changed = tokio::select! {
                changed = members.changed() => changed,
                changed = leadership.changed() => changed,
            };
            changed.map_err(|_| ChangeError::Stopped)?;
        }
    }

    /// Checks that each member to remove is or was a member: removing one again does no harm.
    fn check_known(&self, change: &MembersChange) -> Result<(), ChangeError> {
        let roster = self.node().transport().roster().unwrap_or_default();
        let unknown = |member: &&NodeId| !roster.seats.contains_key(member);
        let unknown = change.remove.iter().find(unknown);
        unknown.map_or(Ok(()), |member| Err(ChangeError::NoMember(*member)))
    }

    /// The roster entries of the future members, for the log.
    fn roster_entries_for(
        &self,
        change: &MembersChange,
        target: &[NodeId],
        known: &Known,
    ) -> Result<Bytes, ChangeError> {
        let transport = self.node().transport();
        let status = transport.membership_status().borrow().clone();
        let Some(mut roster) = transport
            .roster()
            .filter(|_| status == MembershipStatus::Founded)
        else {
            return Err(ChangeError::NotFounded(status));
        };
        for joiner in &change.add {
            let member = joiner.member;
            match roster.incarnation(member) {
                Some(incarnation) if incarnation == joiner.incarnation => {}
                _ if roster.has(member) => return Err(ChangeError::Exists(member)),
                _ => roster.admit(joiner.clone()),
            }
        }
        let peers = transport.stats();
        let answers = |member: &&NodeId| {
            let connected = peers.get(member).is_some_and(|peer| peer.connected);
            let is_new = change.add.iter().any(|new| new.member == **member);
            connected || is_new || **member == self.id()
        };
        let (members, answering) = (target.len(), target.iter().filter(answers).count());
        if members == 0 {
            return Err(ChangeError::Nobody);
        }
        if answering < majority(members) {
            return Err(ChangeError::TooFew { members, answering });
        }
        // A change that takes another one back ends with the number of that one.
        let (_, changes) = known.context();
        Ok(roster.encode_entries(changes + u64::from(known.members.is_settled())))
    }

    /// The voting members, as known to this member.
    pub fn voters(&self) -> Vec<NodeId> {
        self.0.relay.members().borrow().members.voters.clone()
    }
}

impl<S> Relay<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    fn members(&self) -> watch::Receiver<Known> {
        self.shared().members()
    }

    async fn propose_members(
        &self,
        known: &Known,
        voters: Vec<NodeId>,
        context: Bytes,
    ) -> Result<(), SubmitError> {
        let change = Command::ChangeMembers {
            after: known.index,
            voters,
            context,
        };
        let answer = self.request(change, 0)?.await;
        answer.map_err(|_| SubmitError::Unknown)?.map(drop)
    }
}
