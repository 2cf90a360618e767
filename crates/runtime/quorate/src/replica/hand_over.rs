//! Leadership transfer: on request, and before a member stops.

use super::{HandOverError, Relay, Replica, SubmitError, Unsupported};
use crate::{NodeId, RoleName, StateMachine, Wire};
use quorate_raft::Command;

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Transfers leadership to `to`, or else to the member that has most of the log. Returns once this member leads no
    /// more, after some milliseconds. Requests are not lost: [`Replica::apply`] and [`Replica::query`] go on at the new
    /// leader.
    ///
    /// A node that is [shut down](crate::Node::shutdown) does so first.
    ///
    /// # Errors
    ///
    /// [`SubmitError::NotLeader`] if this member does not lead, and [`SubmitError::Busy`] if it still does: no other member
    /// could take over in time, some still run release 0.1, or the protocol is not Raft.
    pub async fn hand_over(&self, to: Option<NodeId>) -> Result<(), SubmitError> {
        let (resting, relay) = (&self.node().replicas().resting, &self.0.relay);
        let to = to.or_else(|| resting.successor(relay.group(), &self.voters()));
        relay.hand_over(to).await?;
        match self.status().role {
            // Only a replica that has stopped says nothing and leads on.
            RoleName::Leader => Err(SubmitError::Stopped),
            _ => Ok(()),
        }
    }

    /// [`Replica::hand_over`] with an error of its own for protocols that cannot transfer leadership.
    ///
    /// # Errors
    ///
    /// See [`HandOverError`].
    pub async fn try_hand_over(&self, to: Option<NodeId>) -> Result<(), HandOverError> {
        Unsupported::check(self.consensus(), Unsupported::HAND_OVER)?;
        Ok(self.hand_over(to).await?)
    }
}

impl<S> Relay<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// See [`Replica::hand_over`].
    pub(super) async fn hand_over(&self, to: Option<NodeId>) -> Result<(), SubmitError> {
        // Members of release 0.1 cannot read what a leader says then.
        if self.membership_status().borrow().all_upgraded() != Some(true) {
            return Err(SubmitError::Busy);
        }
        // A deposed leader abandons the requests that wait, this one included: a closed channel is success.
        match self.request(Command::HandOver { to }, 0)?.await {
            Ok(Err(refused)) => Err(refused),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }
}
