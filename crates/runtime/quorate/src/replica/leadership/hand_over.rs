//! Leadership transfer: on request, and before a member stops.

use crate::checksums::Checksums;
use crate::node::Fitness;
use crate::replica::{AsLeader, HandOverError, Relay, Replica, RoleName, SubmitError, Unsupported};
use crate::{Node, NodeId, StateMachine, Wire};
use quorate_raft::Command;
use std::cmp::Reverse;

impl<S: StateMachine<Command: Wire, Query: Wire>> AsLeader<'_, S> {
    /// Transfers leadership to `to`, or else to the member that has most of the log. Returns once this member leads no
    /// more, after some milliseconds. Requests are not lost: [`Replica::apply`] and [`Replica::query`] continue at the new
    /// leader.
    ///
    /// A member whose disk or link has failed the [probes](Node::start_probes) is neither chosen nor accepted. One that is
    /// unfit, or whose [store](crate::stored) lags, is chosen only if there is no other.
    ///
    /// A member is *unfit* while it is short of disk space or memory, its certificate has expired, its state differs from the
    /// majority, or another of its node's [findings](Node::findings) makes it unready. An unfit leader hands over by itself
    /// as soon as another member is fit, even if it was named as `to`. One that only lacks room does so once a majority has room.
    ///
    /// A node that is [shut down](crate::Node::shutdown) does so first.
    ///
    /// # Errors
    ///
    /// See [`HandOverError`].
    pub async fn hand_over(self, to: Option<NodeId>) -> Result<(), HandOverError> {
        Unsupported::check(self.0.consensus(), Unsupported::HAND_OVER)?;
        let transferred = self.0.transfer_leadership(to).await;
        transferred.map_err(|error| match error {
            SubmitError::Busy => HandOverError::NoSuccessor,
            error => HandOverError::Submit(error.into()),
        })
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    pub(crate) async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), SubmitError> {
        let (relay, checksums) = (&self.0.relay, &self.0.checksums);
        relay.hand_over_to_fit(self.node(), checksums, to).await?;
        match self.status().role {
            // A replica that has stopped keeps its last role.
            RoleName::Leader => Err(SubmitError::Stopped),
            _ => Ok(()),
        }
    }
}

impl<S> Relay<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// See [`AsLeader::hand_over`]. In an idle group a member with a hung disk has the whole log, so the protocol alone
    /// could choose it.
    pub(in crate::replica) async fn hand_over_to_fit(
        &self,
        node: &Node,
        checksums: &Checksums,
        to: Option<NodeId>,
    ) -> Result<(), SubmitError> {
        let voters = self.shared().members().borrow().members.voters.clone();
        let (failed, mut able): (Vec<_>, _) =
            (voters.into_iter()).partition(|id| node.cannot_acknowledge(*id));
        let peers = node.transport().stats();
        able.retain(|id| peers.get(id).is_some_and(|peer| peer.connected));
        // Even the last of these ranks is better than an election.
        let minority = checksums.comparison().minority;
        let rank = |id: &NodeId| {
            let fitness = node.peer_fitness(*id);
            (
                !minority.contains(id),
                fitness != Some(Fitness::Unfit),
                !self.shared().store_lags.is_slow(*id),
                fitness != Some(Fitness::Doubtful),
            )
        };
        let ranked = Vec::from_iter(able.iter().map(|id| (rank(id), *id)));
        let top = ranked.iter().map(|(rank, _)| *rank).max();
        let best = ranked.into_iter().filter(|(rank, _)| Some(*rank) == top);
        let best = Vec::from_iter(best.map(|(_, id)| id));
        let mut to = to.or_else(|| node.replicas().resting.successor(self.group(), &best));
        let skips_some = best.len() < able.len() || !failed.is_empty();
        if skips_some && self.shared().status().role == RoleName::Leader {
            let acknowledged = self.engine().look(|machine| (machine.acknowledged)()).await;
            let acknowledged = acknowledged.map_err(|_| SubmitError::Stopped)?;
            to = to.or_else(|| {
                best.into_iter()
                    .max_by_key(|id| (acknowledged.get(id), Reverse(*id)))
            });
            if to.is_none_or(|to| failed.contains(&to)) {
                return Err(SubmitError::Busy);
            }
        }
        self.hand_over(to).await
    }

    /// Passes a hand-over to the protocol.
    pub(in crate::replica) async fn hand_over(
        &self,
        to: Option<NodeId>,
    ) -> Result<(), SubmitError> {
        // A deposed leader abandons the requests that wait, this one included: a closed channel is success.
        match self.request(Command::HandOver { to }, 0)?.await {
            Ok(Err(refused)) => Err(refused),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }
}
