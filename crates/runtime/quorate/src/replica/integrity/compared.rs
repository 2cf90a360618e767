//! The [checksums](crate::checksums) of a replica's state, at an index of its log.
//!
//! A machine applies many entries in one step, so its state cannot be cloned at a chosen index. A member clones it a moment
//! earlier instead, and applies the missing entries to the clone. This works with every protocol, and adds no work to `apply`.

use crate::checksums::{Compared, Sums};
use crate::replica::RoleName;
use crate::replica::engine::EngineHandle;
use crate::replica::outputs::Shared;
use crate::{Bytes, Index, NodeId, StateMachine};
use quorate_process::task;
use quorate_raft::{Payload, Replicated};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The entries that one look at the machine takes from its log.
const ENTRIES_AT_ONCE: u64 = 1024;

/// A member that does not reach the position of a round within this time takes no part in it.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause before the log is examined again.
const PAUSE: Duration = Duration::from_millis(10);

/// The time of a clone counts so many times, because the machine waits for it.
const CLONE_WEIGHT: u32 = 10;

pub(in crate::replica) struct ComparedState<S: StateMachine> {
    pub(in crate::replica) engine: EngineHandle<S>,
    pub(in crate::replica) shared: Arc<Shared<S>>,
}

pub(in crate::replica) struct Cloned<S: StateMachine> {
    state: Replicated<S>,
    at: Index,
    took: Duration,
}

/// Drops a clone on another thread, because freeing a large state takes as long as cloning it.
pub(in crate::replica) struct Prepared<S: StateMachine>(Option<Cloned<S>>);

impl<S: StateMachine> Drop for Prepared<S> {
    fn drop(&mut self) {
        if let Some(cloned) = self.0.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            task::spawn_blocking(move || drop(cloned));
        }
    }
}

impl<S: StateMachine> ComparedState<S> {
    /// The entries after `after` and up to `last`, once they are applied. `None` if a snapshot has replaced them.
    pub(in crate::replica) async fn entries(
        &self,
        after: Index,
        last: Index,
    ) -> Option<Vec<Payload<S::Command>>> {
        let mut entries = Vec::new();
        while let first = after.plus(entries.len() + 1)
            && first <= last
        {
            let more = self.engine.look(move |machine| {
                let end = last.min(machine.commit).0.min(first.0 + ENTRIES_AT_ONCE);
                let payloads = (first.0..=end).map(|index| (machine.payload)(Index(index)));
                payloads.collect::<Option<Vec<_>>>()
            });
            let more = more.await.ok()??;
            if more.is_empty() {
                sleep(PAUSE).await;
            }
            entries.extend(more);
        }
        Some(entries)
    }

    /// Waits until the command at `index` is on this member's disk. The machine applies it earlier, but its output follows the sync.
    async fn synced(&self, index: Index) {
        while self.shared.applied() < index {
            sleep(PAUSE).await;
        }
    }
}

impl<S: StateMachine> Compared for ComparedState<S> {
    type Prepared = Prepared<S>;

    fn members(&self) -> Vec<NodeId> {
        self.shared.members().borrow().members.voters.clone()
    }

    fn is_coordinator(&self) -> bool {
        S::checksum_version().is_some() && self.shared.status().role == RoleName::Leader
    }

    async fn prepare(&self) -> Option<Prepared<S>> {
        S::checksum_version()?;
        let cloned = self.engine.look(|machine| {
            let began = Instant::now();
            Prepared(Some(Cloned {
                state: machine.replicated.clone(),
                at: machine.commit,
                took: began.elapsed(),
            }))
        });
        cloned.await.ok()
    }

    async fn position(&self) -> Option<Bytes> {
        let Index(commit) = self.engine.look(|machine| machine.commit).await.ok()?;
        Some(Bytes::copy_from_slice(&commit.to_le_bytes()))
    }

    async fn checksums(&self, mut clone: Prepared<S>, position: Bytes) -> Option<(Sums, Duration)> {
        let last = Index(u64::from_le_bytes(position[..].try_into().ok()?));
        let at = clone.0.as_ref().map(|it| it.at).filter(|at| *at <= last)?;
        let entries = timeout(REACH_TIMEOUT, self.entries(at, last))
            .await
            .ok()??;
        let has_output = |it: &_| matches!(it, Payload::Open { .. } | Payload::Write { .. });
        let latest = match entries.iter().rposition(has_output) {
            Some(offset) => at.plus(offset + 1),
            None => clone.0.as_ref()?.state.latest(),
        };
        if timeout(REACH_TIMEOUT, self.synced(latest)).await.is_err() {
            tracing::info!(node = %self.shared.status().id, index = %latest, "no checksum in this round: the disk lacks the entry");
            return None;
        }
        let Cloned {
            mut state, took, ..
        } = clone.0.take()?;
        tracing::debug!(
            ?took,
            entries = entries.len(),
            "state cloned for a checksum"
        );
        let compute = move || {
            let (began, mut hasher) = (Instant::now(), crc32fast::Hasher::new());
            for (offset, payload) in entries.iter().enumerate() {
                state.execute(at.plus(offset + 1), payload);
            }
            state.write_checksum(&mut hasher);
            drop((state, entries));
            let work = CLONE_WEIGHT * took + began.elapsed();
            (vec![Some(hasher.finalize())], work)
        };
        // An error means that the state machine panicked, which was reported where it happened.
        task::spawn_blocking(compute).await.ok()
    }
}
