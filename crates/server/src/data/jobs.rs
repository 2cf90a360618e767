//! Pauses the [leaders' jobs](quorate::Replica::while_leader) of a member during the restore of a backup, and raises their
//! tokens afterwards.
//!
//! Both follow from the key-value store, so a member that restarts or joins comes to the same result.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Index, Replica, RequestError};
use quorate_kv::Map;
use quorate_kv::backup::is_half_restored;
use tokio::sync::Mutex;
use tokio::time::sleep;

/// The interval at which the store is examined while the jobs run, and while they are paused.
const RUNNING_POLL: Duration = Duration::from_secs(1);
const PAUSED_POLL: Duration = Duration::from_millis(50);

pub(super) struct Jobs {
    store: Replica<Map>,
    /// Held during an update, so that an older state cannot undo the result of a newer one.
    updating: Mutex<()>,
}

/// The base of the jobs' tokens for a store that reflects the entry `at`; `None` during a restore.
///
/// Only a restore raises the revisions above the indexes, so the base of other clusters is 0. It raises them
/// above all earlier tokens, and their offset then stays the same, whereas that of the locks' tokens grows in each term.
fn base(map: &Map, at: Index) -> Option<u64> {
    let base = match map.has_early_restore(at) {
        true => map.token_at(at) - at.0,
        false => map.revision_at(at) - at.0,
    };
    (!is_half_restored(map)).then_some(base)
}

impl Jobs {
    /// The jobs wait until `store` has caught up.
    pub(super) fn start(store: Replica<Map>) -> Arc<Self> {
        let node = store.node().clone();
        node.set_restored_job_base(None);
        let updating = Mutex::default();
        let jobs = Arc::new(Jobs { store, updating });
        let followed = jobs.clone();
        node.tasks().spawn("job control", async move {
            tokio::select! {
                () = followed.store.stopped() => {}
                () = followed.follow() => {}
            }
        });
        jobs
    }

    async fn follow(&self) {
        loop {
            let are_running = self.store.has_caught_up() && self.update().await;
            sleep(if are_running {
                RUNNING_POLL
            } else {
                PAUSED_POLL
            })
            .await;
        }
    }

    /// Reacts to every write of the store that was answered before this call.
    pub(super) async fn catch_up(&self) -> Result<(), RequestError> {
        // This is a linearizable read.
        self.store.version().await?;
        self.update().await;
        Ok(())
    }

    /// Returns whether the jobs run.
    async fn update(&self) -> bool {
        let _updating = self.updating.lock().await;
        let base = self.store.look(base).await.flatten();
        self.store.node().set_restored_job_base(base);
        base.is_some()
    }
}
