//! Whether a member can serve, and if not, why.

use crate::node::{Finding, FoundingError, MembershipStatus, Severity};
use crate::protocol::majority;
use crate::replica::snapshots::read_back::Readability;
use crate::replica::{Replica, SubmitError, TooOld};
use crate::{Index, NodeId, StateMachine, Wire};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause before the leader is asked again that had too much to do.
const PAUSE: Duration = Duration::from_millis(50);

/// Why a member cannot serve yet, or not at all.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The cluster is not founded yet (all its members must meet first), or has not added this member yet.
    #[error("{0}")]
    NotFounded(MembershipStatus),
    /// The member cannot take part with its data directory.
    #[error(transparent)]
    Refused(#[from] FoundingError),
    /// There is no leader: too few members answer, or none of them is elected yet.
    #[error("no leader: {}", answering(silent, *members))]
    NoLeader {
        /// The members that this one does not reach.
        silent: Vec<NodeId>,
        /// The number of all members.
        members: usize,
    },
    /// The leader has not answered, or this member does not have all that was committed yet.
    #[error("member {} has not caught up with the leader, member {}", member.0, leader.0)]
    Behind {
        /// This member.
        member: NodeId,
        /// The leader.
        leader: NodeId,
    },
    /// The [store](crate::stored::Store) of this member has not applied the committed commands yet.
    #[error("the store of member {} is not up to date: {why}", member.0)]
    StoreBehind {
        /// This member.
        member: NodeId,
        /// The index that the store must reach.
        needed: Index,
        /// The store's current activity, such as the progress of a transfer.
        why: String,
    },
    /// The [store](crate::stored::Store) of this member has failed, for this reason, and the replica has stopped.
    #[error("the replica has stopped: {0}")]
    StoreFailed(String),
    /// The member has been ready, but no longer counts towards the majority: its disk hangs, for example.
    #[error("{0}")]
    Impaired(Finding),
    /// The replica has stopped.
    #[error("the replica has stopped")]
    Stopped,
    /// An observer has no answer from the cluster, or has not caught up with it, for this reason.
    #[error("the observer cannot serve: {0}")]
    Observer(String),
    /// This program cannot decode something that the member has stored: a snapshot, or a response of its store.
    #[error("{0}")]
    Unreadable(String),
    /// The replica has stopped, because this program lacks the [version](StateMachine::version) of its group.
    #[error("the replica has stopped: {0}")]
    TooOld(TooOld),
    /// This member's state differs from the one that a majority has, so its answers would be wrong. Ask another member,
    /// and [restore](crate::Node::restore) this one.
    #[error("the copy of member {} differs from the majority; restore that member", .0.0)]
    Differs(NodeId),
    /// The data directory of the named member is gone, and too few other voters can keep a command. Reads still work.
    #[error("{}", crate::node::DiskFull::lost_directory(*.0))]
    DirectoryLost(NodeId),
}

/// How many members answer, how many are needed, and which do not answer.
fn answering(silent: &[NodeId], members: usize) -> String {
    let (answering, needed) = (members - silent.len(), majority(members));
    let verb = if answering == 1 { "answers" } else { "answer" };
    let lack = match answering < needed {
        true => format!("{needed} are needed"),
        false => "and none is elected yet".to_owned(),
    };
    let ids: Vec<String> = silent.iter().map(|id| id.0.to_string()).collect();
    let silent = match ids.split_last() {
        None => String::new(),
        Some((last, [])) => format!("; member {last} does not answer"),
        Some((last, others)) => {
            format!("; members {} and {last} do not answer", others.join(", "))
        }
    };
    format!("{answering} of {members} members {verb}, {lack}{silent}")
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Waits until this member can serve: the cluster is founded, a majority follows a leader, and this member's state
    /// reflects what was committed when this was called. Call it after [`Node::connect`](crate::Node::connect); the members
    /// of a new cluster wait for each other.
    ///
    /// # Errors
    ///
    /// The reason why the member is not ready after `max_wait`; at once if it never will be. Once the member has been
    /// ready, a `max_wait` of zero checks whether it still is. Such later calls also require that no
    /// [finding](Replica::findings) makes the member unready.
    pub async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        self.check_agrees()?;
        let ready = async {
            match self.becomes_ready().await {
                Err(NotReady::Stopped) => Err(self.why_stopped().await),
                ready => ready,
            }
        };
        let ready = timeout(max_wait, ready).await;
        ready.unwrap_or_else(|_| {
            let impairment = self.status().leader.and_then(|_| self.impairment());
            Err(impairment.map_or_else(|| self.what_is_missing(), NotReady::Impaired))
        })
    }

    async fn becomes_ready(&self) -> Result<(), NotReady> {
        self.node().founded().await?;
        if !self.knows_leader().await {
            return Err(NotReady::Stopped);
        }
        while self.impairment().is_some() {
            tokio::select! {
                () = sleep(PAUSE) => {}
                () = self.stopped() => return Err(NotReady::Stopped),
            }
        }
        while !self.0.caught_up.load(Ordering::Relaxed) {
            match self.open().await {
                // Its entry in the log comes after all that was committed, and the first command needs a session anyway.
                Ok(session) => {
                    if let Ok(mut lent) = self.0.sessions.lend() {
                        lent.fill(session);
                    }
                    self.0.caught_up.store(true, Ordering::Relaxed);
                }
                Err(SubmitError::Stopped) => return Err(NotReady::Stopped),
                Err(_) => sleep(PAUSE).await,
            }
        }
        Ok(())
    }

    async fn why_stopped(&self) -> NotReady {
        let mut readability = self.0.readability.clone();
        // An error means that the task which looks for the reason has ended.
        drop(
            readability
                .wait_for(|it| *it != Readability::Stopping)
                .await,
        );
        self.unusable_data().unwrap_or(NotReady::Stopped)
    }

    /// The first finding that makes this member unready, if it has been ready before.
    fn impairment(&self) -> Option<Finding> {
        let all = || self.node().findings().into_iter().chain(self.findings());
        let mut all = self.0.caught_up.load(Ordering::Relaxed).then(all)?;
        all.find(|finding| finding.severity >= Severity::Unready)
    }

    pub(super) fn what_is_missing(&self) -> NotReady {
        // A second cluster of one has a leader, and still refuses requests.
        let is_founded = self.node().check_founded().is_ok();
        let (member, leader) = (self.id(), self.status().leader.filter(|_| is_founded));
        let behind = |leader| NotReady::Behind { member, leader };
        leader.map_or_else(|| self.why_no_leader(), behind)
    }
}

impl<S: StateMachine> Replica<S> {
    /// Why there is no leader, if [`Replica::status`] names none: what this member waits for, or which members do not
    /// answer.
    pub fn why_no_leader(&self) -> NotReady {
        if let Some(why) = self.unusable_data() {
            return why;
        }
        match self.node().check_founded() {
            Err(MembershipStatus::Refused(error)) => return NotReady::Refused(error),
            Err(status) => return NotReady::NotFounded(status),
            Ok(()) => {}
        }
        let peers = self.node().transport().stats();
        let silent = peers.iter().filter(|(_, peer)| !peer.connected);
        NotReady::NoLeader {
            silent: silent.map(|(id, _)| *id).collect(),
            members: 1 + peers.len(),
        }
    }

    /// Fails if this member's state is known to differ from the majority's. The log of a stored replica has no checksum of its
    /// own, and must keep answering while the store is replaced.
    #[inline]
    pub(super) fn check_agrees(&self) -> Result<(), NotReady> {
        S::checksum_version().map_or(Ok(()), |_| self.0.checksums.check_agrees())
    }

    /// The reason why the replica has stopped, if that is data which this program cannot use.
    fn unusable_data(&self) -> Option<NotReady> {
        if let Some(why) = self.0.versions.too_old() {
            return Some(NotReady::TooOld(why));
        }
        let finding = self.0.readability.borrow().finding(self.id())?;
        (finding.severity >= Severity::Unready).then_some(NotReady::Unreadable(finding.message))
    }
}
