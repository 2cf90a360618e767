//! The store's latest reader, and the reads that run on it.

use super::Store;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, spawn_blocking};

pub(super) struct Readers<S: Store> {
    /// `None` during an import, and after the replica has stopped.
    latest: Mutex<Option<Arc<S::Reader>>>,
    running: Arc<Semaphore>,
    limit: u32,
}

/// The right to run one read.
pub(super) struct Turn<S: Store> {
    // Dropped before the permit, so that no reader exists while all permits are taken.
    reader: Arc<S::Reader>,
    _permit: OwnedSemaphorePermit,
}

impl<S: Store> Readers<S> {
    pub(super) fn new(limit: u32) -> Self {
        Readers {
            latest: Mutex::new(None),
            running: Arc::new(Semaphore::new(limit as usize)),
            limit,
        }
    }

    pub(super) fn publish(&self, reader: Option<S::Reader>) {
        let earlier = std::mem::replace(&mut *self.latest.lock(), reader.map(Arc::new));
        // Ending a read transaction may take time, so the lock is released first.
        drop(earlier);
    }

    /// Waits for a free place among the reads. `None` if the replica has stopped.
    pub(super) async fn turn(&self) -> Option<Turn<S>> {
        let permit = self.running.clone().acquire_owned().await.ok()?;
        Some(Turn {
            reader: self.latest.lock().clone()?,
            _permit: permit,
        })
    }

    /// Waits until no read runs, and starts none until the result is dropped.
    pub(super) async fn exclude(&self) -> Option<OwnedSemaphorePermit> {
        let all = self.running.clone().acquire_many_owned(self.limit);
        all.await.ok()
    }
}

impl<S: Store> Turn<S> {
    /// Runs `read` on a blocking thread. It continues if this future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        self,
        read: impl FnOnce(&S::Reader) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        spawn_blocking(move || {
            // Moves the permit into the closure too.
            let turn = self;
            read(&turn.reader)
        })
        .await
    }
}
