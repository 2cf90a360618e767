//! Phase 0, election: finding the member with the most recent history.
//!
//! A member without a leader sends its [`Credentials`] to all others. A receiver without a leader supports the sender if
//! the sender's are higher, and otherwise answers with its own. Ties go to the higher id, as in ZooKeeper's fast leader
//! election. The support of a majority makes a prospective leader. Members that have a leader do not answer, so a
//! member that was cut off does not disturb the others when it returns.
//!
//! Support is not binding and is not stored, so several members can become prospective leaders. Discovery then lets at
//! most one of them lead each epoch. Support expires when the supported member accepts another epoch.
//!
//! Without [`Config::pre_vote`] the election is skipped, and every member that times out tries discovery.

use crate::{Config, Epoch, Message, Role, StateMachine, Timer, Zab, Zxid, notation};
use quorate_machine::{Effects, NodeId, Ticks};
use std::fmt;

/// How recent a history is. The current epoch is compared first, because a later leader may have discarded
/// transactions with higher zxids.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Credentials {
    /// The member's [current](crate::Epochs::current) epoch.
    pub epoch: Epoch,
    /// The last transaction of its history.
    pub last: Zxid,
}

impl Credentials {
    /// The credentials of a member with this current epoch and last zxid.
    pub fn new(epoch: Epoch, last: Zxid) -> Self {
        Credentials { epoch, last }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (current, last) = (notation::epoch(self.epoch), notation::zxid(self.last));
        write!(f, "current {current}, last {last}")
    }
}

/// One round of the election, at a member without a leader. It ends when [`Timer::Election`] fires.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Election {
    /// The other members that support this one, ascending.
    pub supporters: Vec<NodeId>,
    /// The highest epoch that a supporter has accepted.
    pub accepted: Epoch,
    /// Whether this member is not a candidate in this round. A leader that has stepped down abstains for one round,
    /// because it would otherwise be elected again.
    pub is_abstaining: bool,
}

impl Election {
    pub(crate) fn abstaining() -> Self {
        Election {
            is_abstaining: true,
            ..Election::default()
        }
    }

    /// Whether the round can be restarted early without discarding support or ending an abstention.
    pub(crate) fn is_idle(&self) -> bool {
        self.supporters.is_empty() && !self.is_abstaining
    }

    fn is_won<S: StateMachine>(&self, config: &Config<S>) -> bool {
        self.supporters.len() + 1 >= config.majority()
    }
}

/// The length of an election round. Members with a leader ignore notifications, so a round can safely be shorter
/// than the election timeout.
pub(crate) fn retry_ticks<S: StateMachine>(config: &Config<S>) -> Ticks {
    config.first_election_ticks(false)
}

impl<S: StateMachine> Zab<S> {
    /// The current epoch and the last zxid.
    pub fn credentials(&self) -> Credentials {
        Credentials::new(self.epochs.current, self.log.last())
    }

    pub(crate) fn on_election_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        match &self.role {
            Role::Leading(_) => {}
            Role::Looking(election) if election.is_won(config) => {
                self.lead(config, election.accepted, fx);
            }
            _ if !config.pre_vote => self.lead(config, Epoch::default(), fx),
            _ => {
                self.look(Election::default(), retry_ticks(config), fx);
                for peer in config.peers() {
                    self.notify(peer, fx);
                }
            }
        }
    }

    /// Changes to [`Role::Looking`], and begins an election round that lasts `ticks`.
    pub(crate) fn look(&mut self, election: Election, ticks: Ticks, fx: &mut Effects<Self>) {
        self.change_role(Role::Looking(election), fx);
        fx.arm(Timer::Election, ticks);
    }

    fn notify(&self, to: NodeId, fx: &mut Effects<Self>) {
        let message = Message::Notification {
            accepted: self.epochs.accepted,
            credentials: self.credentials(),
        };
        fx.send(to, message);
    }

    pub(crate) fn on_notification(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        accepted: Epoch,
        credentials: Credentials,
        fx: &mut Effects<Self>,
    ) {
        let is_leader = matches!(self.role, Role::Following { leader, .. } if leader == from);
        if is_leader && accepted >= self.epochs.accepted {
            // The leader has stepped down or restarted, so there is no need to wait for the timeout.
            self.look(Election::default(), retry_ticks(config), fx);
        }
        let Role::Looking(election) = &self.role else {
            return;
        };
        if (credentials, from) > (self.credentials(), config.id) {
            let (reply_to, accepted) = (accepted, self.epochs.accepted);
            fx.send(from, Message::FollowerInfo { accepted, reply_to });
        } else if !election.is_abstaining {
            self.notify(from, fx);
        }
    }

    pub(crate) fn on_follower_info(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        accepted: Epoch,
        reply_to: Epoch,
        fx: &mut Effects<Self>,
    ) {
        // Ignore support from an election that has already produced an epoch. The sender may follow that epoch's leader
        // by now, and a further epoch would depose it. ZooKeeper likewise discards votes with an old `electionEpoch`.
        if reply_to != self.epochs.accepted {
            return;
        }
        let Role::Looking(election) = &mut self.role else {
            return;
        };
        let (Err(slot), false) = (
            election.supporters.binary_search(&from),
            election.is_abstaining,
        ) else {
            return;
        };
        election.supporters.insert(slot, from);
        election.accepted = election.accepted.max(accepted);
        if !election.is_won(config) {
            return;
        }
        // With more than three members, two prospective leaders can split the promises so that neither gets a majority.
        // A candidate therefore waits one heartbeat interval for each missing supporter. The best candidate has the most
        // supporters, so it starts discovery first (compare ZooKeeper's `finalizeWait`).
        let missing = config.members.len() - 1 - election.supporters.len();
        if missing == 0 || config.members.len() <= 3 {
            let accepted = election.accepted;
            self.lead(config, accepted, fx);
        } else {
            let wait = config.heartbeat_ticks.saturating_mul(missing as u32);
            fx.arm(Timer::Election, wait..=wait);
        }
    }
}
