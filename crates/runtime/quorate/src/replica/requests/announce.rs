//! Announces the commits that no append follows.
//!
//! A leader sends its commit index with the next entries, or else with the next heartbeat. When writes are rare, subscribers
//! at a follower would wait for that heartbeat.

use super::relay::Relay;
use crate::{StateMachine, Wire};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// While commits follow each other within this time, the appends carry the commit index.
const BURST_GAP: Duration = Duration::from_millis(2);

/// Announces the first and the last commit of each burst, until the replica has stopped.
pub(in crate::replica) async fn run<S: StateMachine<Command: Wire, Query: Wire>>(relay: Relay<S>) {
    let shared = relay.shared();
    let mut announced = shared.applied();
    while shared.next_commit_as_leader().await {
        while shared.applied() != announced {
            // The answered callers run first. If one of them writes again, that append carries the commit index.
            tokio::task::yield_now().await;
            announced = shared.applied();
            if !shared.has_later_write.load(Ordering::Relaxed) {
                relay.announce_commit();
            }
            loop {
                let before = shared.applied();
                sleep(BURST_GAP).await;
                if shared.applied() == before {
                    break;
                }
            }
        }
    }
}
