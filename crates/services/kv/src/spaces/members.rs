//! Membership changes keep the acknowledged writes of available spaces.
//!
//! Such a write may be on one disk only, and a new member begins without any. Two rules close these gaps:
//!
//! - Before a member is removed, it stops accepting writes and waits until a remaining member has all of its own.
//! - A step of a change ends only when the new members that answer have the writes of all members that answer, and are a
//!   majority. The next step keeps one member of every such majority.

use super::{Inner, Spaces};
use quorate::NodeId;
use quorate::protocol::{View, majority};
use quorate::replica::MembersListener;
use quorate_gossip::Token as Vector;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::Status;

/// The time for which a member's version vector is awaited.
const ANSWER_WAIT: Duration = Duration::from_millis(300);

/// The pause before the members are asked again during a change.
const PAUSE: Duration = Duration::from_millis(50);

struct Listener {
    entered: watch::Sender<Option<View>>,
    settled: watch::Receiver<u64>,
}

impl MembersListener for Listener {
    fn enter(&self, view: View) {
        self.entered.send_replace(Some(view));
    }

    fn settled(&self) -> watch::Receiver<u64> {
        self.settled.clone()
    }

    /// The spaces keep working while they are copied.
    fn is_reported_when_late(&self) -> bool {
        false
    }
}

impl Spaces {
    /// Makes each membership change wait until the new members have the available spaces.
    pub(super) fn follow_members(&self) {
        let ((entered, mut views), (report, settled)) = (watch::channel(None), watch::channel(0));
        let spaces = self.0.clone();
        spaces
            .replica
            .share_members_with(Listener { entered, settled });
        self.0
            .replica
            .node()
            .tasks()
            .spawn("spaces views", async move {
                loop {
                    let view = views.borrow_and_update().clone();
                    let settle = async {
                        if let Some(view) = view {
                            spaces.wait_for_copies(&view).await;
                            report.send_replace(view.number);
                        }
                        std::future::pending().await
                    };
                    tokio::select! {
                        () = settle => {}
                        Ok(()) = views.changed() => {}
                        () = spaces.replica.stopped() => return,
                    }
                }
            });
    }

    /// Refuses new writes for a while, and returns the number of writes that would be lost if the members in `leaving`,
    /// which include this one, were removed now.
    pub(crate) async fn hand_over(&self, leaving: &[NodeId]) -> Result<u64, Status> {
        let in_flight = self.0.available.pause_writes();
        let stays = |id: &NodeId| !leaving.contains(id) && *id != self.0.replica.id();
        // If all members are replaced, the change itself waits for the new ones.
        if !self.0.has_available().await || !self.0.replica.voters().iter().any(stays) {
            return Ok(0);
        }
        let own = self.0.available.vector(Vector::default()).await?;
        let mut kept = Vector::default();
        // The writes that a member has reported are on its disk, so an answer to any round will do.
        let answers = self.0.probes.recent_vectors(0, ANSWER_WAIT).await;
        for (_, vector) in answers.iter().filter(|(id, _)| stays(id)) {
            kept.merge(vector);
        }
        let alone = own
            .dots()
            .map(|last| last.count.saturating_sub(kept.count(last.process)));
        Ok(alone.fold(in_flight, u64::saturating_add))
    }
}

impl Inner {
    async fn has_available(&self) -> bool {
        self.keeper.refresh().await;
        self.keeper.catalog().available().next().is_some()
    }

    /// Returns once the members of `view` that answer are a majority, serve all spaces, and have every write that a member
    /// had at its first answer. The writes of a member that has stopped answering are not awaited, because they may never
    /// arrive.
    async fn wait_for_copies(&self, view: &View) {
        let (mut first, round) = (BTreeMap::new(), self.probes.begin_round());
        while self.has_available().await {
            let mut answers = self.probes.recent_vectors(round, ANSWER_WAIT).await;
            let own = self.available.vector(Vector::default()).await;
            answers.extend(own.ok().map(|own| (self.replica.id(), own)));
            let mut required = Vector::default();
            for (id, vector) in &answers {
                required.merge(first.entry(*id).or_insert_with(|| vector.clone()));
            }
            let newest = self.keeper.catalog().available().map(|it| it.id).max();
            let newest = newest.unwrap_or(0);
            let serves = |id: NodeId| match id == self.replica.id() {
                true => self.keeper.copied() >= newest,
                false => self.probes.serves(id, newest),
            };
            let staying = || answers.iter().filter(|(id, _)| view.members.contains(id));
            if staying().count() >= majority(view.members.len())
                && staying().all(|(id, vector)| serves(*id) && vector.covers(&required))
            {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}
