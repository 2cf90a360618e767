//! The first election after a start.
//!
//! Members that start together are ready at different times. A request for pre-votes that comes before the connections is lost,
//! and is repeated only after an election timeout. Pre-votes disturb no leader, so the group's [preferred] voter asks more
//! often once its node takes part in the cluster. If all did, they would split the vote.

use crate::node::MembershipStatus;
use crate::replica::Consensus;
use crate::replica::groups::balance::preferred;
use crate::replica::members::Known;
use crate::{GroupId, Node, StateMachine};
use quorate_driver::Handle;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

/// Requests within about one election timeout.
const REQUESTS: u32 = 40;

/// Starts a task that fires the election timer early, until this member knows a leader or takes part in an election.
pub(in crate::replica) fn hasten<S: StateMachine, M: Consensus<S>>(
    node: &Node,
    group: GroupId,
    handle: Handle<M>,
    members: watch::Receiver<Known>,
    election_timeout: Duration,
) {
    let (id, mut status) = (node.id(), node.membership_status());
    let (connect, connected) = oneshot::channel();
    node.on_connect(move || connect.send(()).unwrap_or_default());
    node.tasks().spawn("first election", async move {
        let term = handle.look(M::term).await.ok()?;
        let takes_part = async {
            connected.await.ok()?;
            let founded = status.wait_for(|status| *status == MembershipStatus::Founded);
            founded.await.ok().map(drop)
        };
        tokio::select! {
            takes_part = takes_part => takes_part?,
            () = handle.stopped() => return None,
        }
        let is_waiting = move |machine: &M| machine.term() == term && machine.leader().is_none();
        for _ in 0..REQUESTS {
            let is_preferred = preferred(group, &members.borrow().members.voters) == Some(id);
            if !is_preferred || !handle.look(is_waiting).await.ok()? {
                break;
            }
            // After an error the timer still fires when it is due.
            let _ = handle.hasten(move |it| it.election_timer().filter(|_| is_waiting(it)));
            sleep(election_timeout / REQUESTS).await;
        }
        Some(())
    });
}
