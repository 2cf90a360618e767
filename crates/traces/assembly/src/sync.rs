//! The synchronisation of the shell, by its names here: in production parking_lot's lock and the
//! processor's atomics, under `cfg(loom)` loom's, which try every interleaving.

#[cfg(not(loom))]
pub(crate) use std::sync::atomic::{AtomicU64, Ordering};

#[cfg(loom)]
pub(crate) use loom::sync::atomic::{AtomicU64, Ordering};

#[cfg(not(loom))]
pub(crate) use parking_lot::Mutex;

/// loom's lock, with the signatures of parking_lot's.
#[cfg(loom)]
pub(crate) struct Mutex<T>(loom::sync::Mutex<T>);

#[cfg(loom)]
impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Mutex(loom::sync::Mutex::new(value))
    }

    pub(crate) fn lock(&self) -> loom::sync::MutexGuard<'_, T> {
        // A panic ends the iteration of loom, so nobody finds the lock poisoned.
        self.0
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}

#[cfg(not(loom))]
pub(crate) use ahash::RandomState as ShardHasher;

/// loom must repeat an execution exactly, and its tests must know which traces share a shard.
#[cfg(loom)]
pub(crate) struct ShardHasher;

#[cfg(loom)]
impl ShardHasher {
    pub(crate) fn new() -> Self {
        ShardHasher
    }

    pub(crate) fn hash_one(&self, trace: &quorate_trace::TraceId) -> u64 {
        trace.bytes()[0].into()
    }
}
