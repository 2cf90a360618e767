//! The first election after a start.
//!
//! Members that start together are ready at different times. A request for pre-votes that comes before the connections is lost,
//! and is repeated only after an election timeout. Pre-votes disturb no leader, so the voter with the lowest id asks more
//! often after its start. If all did, they would split the vote.

use super::members::Known;
use crate::{Consensus, NodeId, StateMachine};
use quorate_driver::Handle;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// Requests within about one election timeout.
const REQUESTS: u32 = 40;

/// Fires the election timer early, until this member knows a leader or takes part in an election.
pub(super) async fn hasten<S: StateMachine, M: Consensus<S>>(
    handle: Handle<M>,
    id: NodeId,
    members: watch::Receiver<Known>,
    election_timeout: Duration,
) {
    let Ok(term) = handle.look(M::term).await else {
        return;
    };
    let is_waiting = move |machine: &M| machine.term() == term && machine.leader().is_none();
    for _ in 0..REQUESTS {
        sleep(election_timeout / REQUESTS).await;
        let is_first = members.borrow().members.voters.first() == Some(&id);
        if !is_first || handle.look(is_waiting).await != Ok(true) {
            return;
        }
        // After an error the timer still fires when it is due.
        let _ =
            handle.hasten(move |machine| machine.election_timer().filter(|_| is_waiting(machine)));
    }
}
