//! The lock that orders a node's shutdown, the starts and removals of its groups, and the upkeep of its log.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::sleep;

/// The interval at which work on all groups tries to get the lock.
const POLL: Duration = Duration::from_millis(70);

/// A lock for work on the data directory that a shutdown must wait for. It holds whether the shutdown has begun.
#[derive(Clone, Default)]
pub(super) struct Lifecycle(Arc<RwLock<bool>>);

impl Lifecycle {
    /// For starting or removing one group, beside other such work. `None` once the shutdown has begun.
    pub(super) async fn share(&self) -> Option<OwnedRwLockReadGuard<bool>> {
        Some(self.0.clone().read_owned().await).filter(|has_ended| !**has_ended)
    }

    /// For work on the records of all groups. `None` once the shutdown has begun.
    pub(super) async fn lock(&self) -> Option<OwnedRwLockWriteGuard<bool>> {
        // A writer in the lock's queue would make the start of each group wait for a slow start of another one.
        loop {
            if let Ok(guard) = self.0.clone().try_write_owned() {
                return Some(guard).filter(|has_ended| !**has_ended);
            }
            sleep(POLL).await;
        }
    }

    pub(super) async fn end(&self) {
        *self.0.write().await = true;
    }
}
