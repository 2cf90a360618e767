//! Keeping the log for a member that fetches an image. Otherwise a cut would make the image useless, again and again.
//!
//! A leader's refusal to take a snapshot while it sends one is not enough. It lapses for a moment at each check of the
//! quorum, ends before the member has the entries after the marker, and does not bind the next leader. So the member asks
//! all others for a lease, which only ever delays a cut.
//!
//! The lease lasts five election timeouts. The member renews it until it has imported the image and applied the entries after
//! it, so one image is enough although the leader changes. The price is that commands wait once the leader's log has
//! `log_bytes_max`. A follower cannot refuse commands, so it cuts its log at that length.

use super::messages::{Channel, Question};
use super::{Store, StoredReplica};
use crate::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How often a member renews its lease in an election timeout.
const RENEWALS: u32 = 4;

/// More is committed while a member catches up, so it does so several times. Each round is shorter than the one before.
const CATCH_UP_ROUNDS: u32 = 3;

/// The members for which this one keeps its log, and the ends of their leases.
#[derive(Default)]
pub(super) struct Holds(BTreeMap<NodeId, Instant>);

impl Holds {
    /// Renews the lease of `member`, or ends it.
    pub(super) fn set(&mut self, member: NodeId, lease: Option<Duration>) {
        self.0
            .insert(member, Instant::now() + lease.unwrap_or_default());
    }

    pub(super) fn any(&self) -> bool {
        self.0.values().any(|end| *end > Instant::now())
    }
}

/// Runs `work` while the other members keep their logs. They do not keep them while this member takes no part.
pub(super) async fn during<S: Store, T>(
    replica: &StoredReplica<S>,
    channel: &Channel,
    work: impl Future<Output = T>,
) -> T {
    let announce = |is_needed| {
        for peer in channel.transport.stats().into_keys() {
            channel.ask(peer, 0, Question::Hold(is_needed));
        }
    };
    let mut work = std::pin::pin!(work);
    loop {
        announce(replica.0.copy.progress.change(|state| state.takes_part()));
        tokio::select! {
            result = &mut work => {
                announce(false);
                return result;
            }
            () = sleep(replica.log().election_timeout() / RENEWALS) => {}
        }
    }
}

/// Waits until the store is close to the leader's commit index. Returns early if no entries arrive, or the store needs its peers again.
pub(super) async fn catch_up_from_log<S: Store>(replica: &StoredReplica<S>) {
    let (log, progress) = (replica.log(), &replica.0.copy.progress);
    let caught_up = async {
        let (mut before, mut rounds) = (None, 0);
        while rounds < CATCH_UP_ROUNDS {
            let commit = log.0.engine.look(|machine| machine.commit).await.ok()?;
            if before.replace(commit) == Some(commit) {
                return None;
            }
            match log.query(()).await {
                Ok(last) => {
                    progress.reach(last).await.ok()?;
                    rounds += 1;
                }
                Err(_) => sleep(log.election_timeout()).await,
            }
        }
        Some(())
    };
    let needs_peers = async {
        while !progress.needs_peers() {
            progress.needs_peers.notified().await;
        }
    };
    tokio::select! {
        _ = caught_up => {}
        () = needs_peers => {}
    }
}
