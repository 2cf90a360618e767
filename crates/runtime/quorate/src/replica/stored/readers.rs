//! The store's latest reader, and the reads, exports and checksums that run on it.

use super::Store;
use parking_lot::Mutex;
use quorate_process::task;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The scans that run at a time: one export and one checksum.
const SCANS: u32 = 2;

pub(super) struct Readers<S: Store> {
    /// `None` during an import, and after the replica has stopped.
    latest: Mutex<Option<Arc<S::Reader>>>,
    reads: Arc<Semaphore>,
    reads_max: u32,
    /// A *scan* reads the whole store on behalf of the group.
    scans: Arc<Semaphore>,
    is_poisoned: Arc<AtomicBool>,
}

/// The right to run one read.
pub(super) struct Turn<S: Store> {
    // Dropped before the permit, so that no reader exists while all permits are taken.
    reader: Arc<S::Reader>,
    _permit: OwnedSemaphorePermit,
    is_poisoned: Arc<AtomicBool>,
}

/// The right to run one scan.
pub(super) struct Scan {
    permit: OwnedSemaphorePermit,
    is_poisoned: Arc<AtomicBool>,
}

/// Keeps reads and scans from starting.
pub(super) type Exclusion = [Option<OwnedSemaphorePermit>; 2];

impl<S: Store> Readers<S> {
    pub(super) fn new(reads_max: u32) -> Self {
        Readers {
            latest: Mutex::new(None),
            reads: Arc::new(Semaphore::new(reads_max as usize)),
            reads_max,
            scans: Arc::new(Semaphore::new(SCANS as usize)),
            is_poisoned: Arc::default(),
        }
    }

    /// Discards the results of all reads and scans that have not ended. A panic has unwound through the store, so its readers
    /// may see a part of a batch.
    pub(super) fn poison(&self) {
        self.is_poisoned.store(true, Ordering::SeqCst);
    }

    pub(super) fn publish(&self, reader: Option<S::Reader>) {
        let earlier = std::mem::replace(&mut *self.latest.lock(), reader.map(Arc::new));
        // Ending a read transaction may take time, so the lock is released first.
        drop(earlier);
    }

    /// The latest reader. The caller must have a permit for as long as it keeps the reader.
    pub(super) fn latest(&self) -> Option<Arc<S::Reader>> {
        self.latest.lock().clone()
    }

    /// Waits for a free place among the reads. `None` if the replica has stopped.
    pub(super) async fn turn(&self) -> Option<Turn<S>> {
        let permit = self.reads.clone().acquire_owned().await.ok()?;
        Some(Turn {
            reader: self.latest()?,
            _permit: permit,
            is_poisoned: self.is_poisoned.clone(),
        })
    }

    pub(super) async fn scan(&self) -> Option<Scan> {
        Some(Scan {
            permit: self.scans.clone().acquire_owned().await.ok()?,
            is_poisoned: self.is_poisoned.clone(),
        })
    }

    /// Waits until no read runs, and starts none until the result is dropped.
    pub(super) async fn exclude_reads(&self) -> Option<OwnedSemaphorePermit> {
        let all = self.reads.clone().acquire_many_owned(self.reads_max);
        all.await.ok()
    }

    /// Like [`Readers::exclude_reads`], also for scans.
    pub(super) async fn exclude(&self) -> Exclusion {
        let scans = self.scans.clone().acquire_many_owned(SCANS).await.ok();
        [scans, self.exclude_reads().await]
    }
}

impl<S: Store> Turn<S> {
    /// Runs `read` on a blocking thread. It continues if this future is dropped, and its panic continues in the caller.
    /// Returns `None` if the readers were [poisoned](Readers::poison), or the runtime is shutting down.
    pub(super) async fn run<T: Send + 'static>(
        self,
        read: impl FnOnce(&S::Reader) -> T + Send + 'static,
    ) -> Option<T> {
        let is_poisoned = self.is_poisoned.clone();
        let result = task::spawn_blocking(move || {
            // Moves the permit into the closure too.
            let turn = self;
            read(&turn.reader)
        })
        .await;
        match is_poisoned.load(Ordering::SeqCst) {
            true => None,
            false => task::resume_panic(result),
        }
    }
}

impl Scan {
    /// Runs `scan` on a thread of its own, because a runtime that shuts down would wait for one of its blocking threads.
    /// Returns `None` after a panic of `scan`, if the readers were [poisoned](Readers::poison), or if no thread can be started.
    pub(super) async fn run<T: Send + 'static>(
        self,
        scan: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (permit, (done, result)) = (self.permit, oneshot::channel());
        let thread = std::thread::Builder::new().name("store-scan".to_owned());
        let thread = thread.spawn(move || {
            let scanned = scan();
            drop(permit);
            // An error means that the replica has stopped.
            let _ = done.send(scanned);
        });
        thread.ok()?;
        let scanned = result.await.ok();
        scanned.filter(|_| !self.is_poisoned.load(Ordering::SeqCst))
    }
}
