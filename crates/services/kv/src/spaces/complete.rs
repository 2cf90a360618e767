//! Whether this member has the keys of the available spaces.
//!
//! A definition arrives through the log, and the keys by gossip. A new member, or one that was cut off while a space was
//! defined, would report every key as absent in between. So a member serves a space only after it has caught up with the
//! others once, and remembers that on its disk. After a restart it serves such spaces at once, but counts as a copy only
//! when it has caught up again.
//!
//! This module only collects the members' reports. [`Gossip::has_caught_up`](quorate_gossip::Gossip::has_caught_up) decides.

use super::{Defined, Inner, Spaces, TOKEN_WAIT, refused_for_now};
use quorate::spans::{until, wait_span};
use quorate_gossip::Token as Vector;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// The pause before the members are asked again. It doubles up to the maximum.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The time for which the report of a live member is awaited although a majority has reported.
const REPORT_WAIT: Duration = Duration::from_millis(300);

/// Replaces `REPORT_WAIT` for a member's first copy after it has joined. The majority may then consist of other new members.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(30);

impl Spaces {
    /// Returns the reason why this member does not count as a copy of the available spaces, if there is one.
    #[doc(hidden)]
    pub fn check_complete(&self) -> Result<(), String> {
        let is_current = self.0.is_current.load(Ordering::Relaxed);
        match is_current && self.0.keeper.watch().borrow().is_copied() {
            true => Ok(()),
            false => Err("has not received the keys of the other members yet".to_owned()),
        }
    }

    /// Refuses a request to `space` unless this member has its keys, and the same ones as the majority.
    pub(crate) async fn check_serves(&self, space: &Defined) -> Result<(), Status> {
        let me = self.0.replica.id().0;
        if self.0.keeper.copied() < space.id {
            let mut kept = self.0.keeper.watch();
            let copied = kept.wait_for(|kept| kept.copied >= space.id);
            let copied = until(wait_span!("catch up"), Instant::now() + TOKEN_WAIT, copied);
            if copied.await.is_err() {
                return Err(refused_for_now(format!(
                    "member {me} has not received the keys of the key space {} yet",
                    space.space.name()
                )));
            }
        }
        match self.0.checksums.is_in_minority() {
            true => Err(super::in_minority(me, "AP key spaces")),
            false => Ok(()),
        }
    }

    /// Waits at most `max_wait` until this member serves the catalog of `version`, and returns whether it does.
    pub(crate) async fn serves(&self, version: u64, max_wait: Duration) -> bool {
        self.0.keeper.refresh().await;
        let mut kept = self.0.keeper.watch();
        let copied = timeout(max_wait, kept.wait_for(|kept| kept.copied >= version));
        copied.await.is_ok()
    }
}

impl Inner {
    /// Catches up after the start, and whenever the log defines an available space.
    pub(super) async fn keep_complete(&self) -> Infallible {
        let mut changes = self.keeper.watch();
        loop {
            let was_current = self.is_current.load(Ordering::Relaxed);
            // Only a complete log shows all spaces that existed at the start.
            let is_first =
                !was_current && self.replica.has_caught_up() && self.keeper.refresh().await;
            let kept = changes.borrow_and_update().clone();
            if !kept.is_copied() || (is_first && kept.catalog.available().next().is_some()) {
                self.catch_up().await;
                while !self.keeper.set_copied(kept.catalog.version).await {
                    sleep(PAUSE_MAX).await;
                }
            }
            self.is_current.fetch_or(is_first, Ordering::Relaxed);
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(PAUSE_MAX / 5), if !was_current => {}
            }
        }
    }

    /// Returns once this member has the writes that the others had at the time of the call, on its disk.
    async fn catch_up(&self) {
        let (node, round) = (self.replica.node(), self.probes.begin_round());
        let is_new = node.has_joined() && self.keeper.copied() == 0;
        let deadline = Instant::now()
            + if is_new {
                FIRST_REPORT_WAIT
            } else {
                REPORT_WAIT
            };
        let (mut reports, mut pause) = (BTreeMap::new(), PAUSE);
        loop {
            self.keeper.refresh().await;
            for (id, latest) in self.probes.poll_vectors(round) {
                // The first report is the goal, because a busy member's latest one may never be reached. A member that
                // was restored since may no longer have all of it.
                let first: &mut Vector = reports.entry(id).or_insert_with(|| latest.clone());
                if !latest.covers(first) {
                    *first = latest;
                }
            }
            let (mut expected, live) = (self.probes.connected(), node.live_peers());
            expected.retain(|id| live.contains(id) && !reports.contains_key(id));
            if (expected.is_empty() || Instant::now() >= deadline)
                && self.available.has_caught_up(reports.clone()).await
            {
                return;
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}
