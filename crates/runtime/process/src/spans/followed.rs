//! The traced requests whose progress a driver's task follows.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The open spans of each traced request. Its caller adds them, and they end when it drops its [`Following`].
pub struct Followed<T> {
    is_used: AtomicBool,
    /// The latest number, and the requests by theirs.
    requests: Mutex<(u64, BTreeMap<u64, T>)>,
}

/// One request of a [`Followed`].
pub struct Following<T> {
    all: Arc<Followed<T>>,
    number: u64,
}

impl<T> Default for Followed<T> {
    fn default() -> Self {
        Followed {
            is_used: AtomicBool::new(false),
            requests: Mutex::default(),
        }
    }
}

impl<T> Followed<T> {
    fn lock(&self) -> MutexGuard<'_, (u64, BTreeMap<u64, T>)> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a request. Call this before its command is submitted.
    pub fn add(self: &Arc<Self>, request: T) -> Following<T> {
        let (number, requests) = &mut *self.lock();
        *number += 1;
        requests.insert(*number, request);
        self.is_used.store(true, Relaxed);
        Following {
            all: self.clone(),
            number: *number,
        }
    }

    /// Whether there is any request. This takes no lock.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Relaxed)
    }

    /// Calls `update` for each request.
    pub fn for_each(&self, update: impl FnMut(&mut T)) {
        self.lock().1.values_mut().for_each(update);
    }
}

impl<T> Following<T> {
    /// Calls `update` for this request.
    pub fn update(&self, update: impl FnOnce(&mut T)) {
        self.all.lock().1.get_mut(&self.number).map(update);
    }
}

impl<T> Drop for Following<T> {
    fn drop(&mut self) {
        let (_, requests) = &mut *self.all.lock();
        requests.remove(&self.number);
        self.all.is_used.store(!requests.is_empty(), Relaxed);
    }
}
