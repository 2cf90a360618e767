//! Wakes one task.

use crate::sync::{AtomicBool, AtomicWaker, Ordering};
use std::future::poll_fn;
use std::task::{Context, Poll};

/// A wake-up signal for one task. Any thread rings; the task listens.
///
/// Rings are coalesced: after one, the task checks all its sources. A ring without a listener is kept for the next one,
/// so none is lost. Writes made before a ring are visible to the task once it has heard the ring.
#[derive(Default)]
pub struct Bell {
    rung: AtomicBool,
    listener: AtomicWaker,
}

impl Bell {
    /// Rings; never waits.
    pub fn ring(&self) {
        // Whoever finds the bell silent wakes the task, for all who ring until it has heard them.
        if !self.rung.swap(true, Ordering::AcqRel) {
            self.listener.wake();
        }
    }

    /// Ready if the bell was rung since it was last heard; otherwise wakes the task when it is.
    pub fn poll_heard(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.rung.swap(false, Ordering::AcqRel) {
            return Poll::Ready(());
        }
        self.listener.register(cx.waker());
        // Somebody may have rung before there was anybody to wake.
        match self.rung.swap(false, Ordering::AcqRel) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    }

    /// Waits for a ring. Only one task may listen at a time; cancelling loses no ring.
    pub async fn heard(&self) {
        poll_fn(|cx| self.poll_heard(cx)).await;
    }
}
