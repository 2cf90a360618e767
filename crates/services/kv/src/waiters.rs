//! Notifications for clients that wait for a claim, a barrier or a change of holders.

use parking_lot::Mutex;
use quorate_claims::Notice;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// All who wait. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Waiters(Arc<Mutex<BTreeMap<Notice, Arc<Notify>>>>);

impl Waiters {
    /// Registers a waiter for `notice`.
    pub(crate) fn wait_for(&self, notice: Notice) -> Waiter {
        let bell = self.0.lock().entry(notice.clone()).or_default().clone();
        Waiter {
            all: self.clone(),
            notice,
            bell,
        }
    }

    pub(crate) fn tell(&self, notices: &[Notice]) {
        let waiting = self.0.lock();
        if waiting.is_empty() {
            return;
        }
        let bells = notices.iter().filter_map(|notice| waiting.get(notice));
        bells.for_each(|bell| bell.notify_waiters());
    }

    /// Nobody knows what was missed.
    pub(crate) fn tell_all(&self) {
        self.0
            .lock()
            .values()
            .for_each(|bell| bell.notify_waiters());
    }
}

/// One who waits, until it is dropped.
pub(crate) struct Waiter {
    all: Waiters,
    notice: Notice,
    bell: Arc<Notify>,
}

impl Waiter {
    /// Ready at the first notice after this call.
    pub(crate) fn told(&self) -> Notified<'_> {
        self.bell.notified()
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut waiting = self.all.0.lock();
        // The map's and this one.
        if Arc::strong_count(&self.bell) <= 2 {
            waiting.remove(&self.notice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_claims::{ClaimId, LeaseId};

    #[tokio::test]
    async fn each_is_told_of_its_own_and_leaves_nothing_behind() {
        let waiters = Waiters::default();
        let granted = |lease| {
            Notice::Granted(ClaimId {
                lease: LeaseId(lease),
                number: 1,
            })
        };
        let first = waiters.wait_for(granted(1));
        let second = waiters.wait_for(granted(2));
        let (told, not_told) = (first.told(), second.told());
        waiters.tell(&[granted(1), Notice::Changed(Bytes::new())]);
        told.await;
        let soon = tokio::time::timeout(std::time::Duration::ZERO, not_told);
        assert!(soon.await.is_err());
        let told = second.told();
        waiters.tell_all();
        told.await;
        drop((first, second));
        assert!(waiters.0.lock().is_empty());
    }
}
