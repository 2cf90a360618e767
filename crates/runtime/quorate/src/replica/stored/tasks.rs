//! The tasks that run beside a member's store, and their end.

use super::catch_up::{self, Peers};
use super::compared::{ComparedStore, Lineage, repair_in_minority};
use super::messages::Channel;
use super::serve::{ObserverQuestion, Source};
use super::{Store, StoredReplica, cut, export};
use crate::checksums::Rounds;
use crate::node::{GroupFile, ReplicaState, StateOf};
use crate::{GroupId, NodeId};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

/// The interval at which a member that is down checks whether it still is.
const DOWN_POLL: Duration = Duration::from_millis(100);

/// The time for which the shutdown of a node waits for an export or a checksum.
const SCAN_WAIT: Duration = Duration::from_secs(3);

impl<S: Store> StoredReplica<S> {
    pub(super) fn spawn_tasks(
        &self,
        group: GroupId,
        first_voters: Vec<NodeId>,
        rounds: Rounds,
        observers: mpsc::Receiver<ObserverQuestion>,
    ) {
        let (node, replica) = (self.node(), self.clone());
        let dir = GroupFile::Images.path(&node.options().data, group);
        let (channel, questions, replies) = Channel::open(node.transport().clone(), group);
        let source = Source::new(self.clone(), dir.join("exported"));
        let held_back = node.held_back_bytes(group);
        let (running, ended) = watch::channel(());
        let rounds = rounds
            .pausing(self.log().0.idle.clone())
            .run(ComparedStore::new(self.clone(), Lineage::in_dir(&dir)));
        let (progress, shared) = (self.0.copy.progress.clone(), self.log().0.shared.clone());
        // A member whose store is down soon knows no leader, so its log alone would not show that it is behind.
        let state_of: Arc<StateOf> = Arc::new(move || ReplicaState {
            is_behind: progress.is_down(),
            members: shared.members().borrow().members.clone(),
        });
        node.report_replica(Arc::downgrade(&state_of));
        node.tasks().spawn("store upkeep", async move {
            let _reported = state_of;
            let (progress, engine) = (&replica.0.copy.progress, &replica.log().0.engine);
            let end = engine.look(|machine| machine.last_index).await.ok();
            progress.change(|state| state.replay_end = end);
            let peers = Peers {
                channel: &channel,
                replies,
            };
            let is_short = || replica.node().log().shortage().is_some();
            tokio::select! {
                () = progress.closed() => {}
                _ = cut::run(progress, engine, held_back, is_short) => {}
                () = source.run(&channel, questions, observers) => {}
                () = catch_up::run(&replica, &dir, peers, &first_voters) => {}
                () = replica.negotiate_versions() => {}
                never = replica.report_down(group) => match never {},
                never = export::keep_room(&replica) => match never {},
                never = cut::hurry_when_crowded(&replica) => match never {},
                never = rounds => match never {},
                never = repair_in_minority(&replica) => match never {},
            }
            engine.shutdown().await;
            // A replica that starts again must not lose its messages to the end of this one's channel.
            drop((channel, running));
        });

        let replica = self.clone();
        node.finish_first(group, move || {
            let replica = replica.clone();
            Box::pin(async move {
                replica.log().0.shared.waiting.finish().await;
                // Answers the callers whose commands are committed. An error means that the store has failed.
                let _ = replica.drain().await;
            })
        });
        let replica = self.clone();
        node.after_stop(group, move || {
            let (replica, mut ended) = (replica.clone(), ended.clone());
            Box::pin(async move {
                // The sender is only ever dropped.
                let _ = ended.changed().await;
                replica.wait_for_readers().await;
            })
        });
    }

    /// Waits until the store is closed. A shutdown does not wait long for work that only serves other members.
    async fn wait_for_readers(&self) {
        let copy = &self.0.copy;
        copy.progress.closed().await;
        copy.readers.exclude_reads().await;
        while timeout(SCAN_WAIT, copy.readers.exclude()).await.is_err() {
            if self.node().is_shutting_down() {
                return tracing::warn!(node = %self.id(), "an export or a checksum still reads the store, and is abandoned");
            }
        }
    }

    /// Keeps the group from resting while this member takes no part: only the group's own timers notice a silent member.
    async fn report_down(&self, group: GroupId) -> Infallible {
        let (progress, resting) = (&self.0.copy.progress, &self.node().replicas().resting);
        loop {
            let stall = progress.time_to_stall().max(DOWN_POLL);
            // The timeout is the normal case.
            let _ = timeout(stall, progress.goes_down.notified()).await;
            if !progress.is_down() {
                continue;
            }
            let is_stalled = progress.is_stalled();
            if is_stalled {
                let why = progress.activity();
                tracing::warn!(node = %self.id(), %group, why, "the store is stuck, so this member takes no part");
            }
            resting.set_down(group, true);
            while progress.is_down() {
                sleep(DOWN_POLL).await;
            }
            resting.set_down(group, false);
            if is_stalled {
                tracing::info!(node = %self.id(), %group, "the store's call has returned");
            }
        }
    }
}
