//! Wakes the callers of a large batch in slices.
//!
//! A runtime runs its tasks in the order in which they were woken. If a turn woke thousands of callers, the driver and the
//! network would wait behind all of them, and the followers and disks would be idle meanwhile. The callers' next commands would
//! then arrive as one batch again. With slices, the first commands are replicated while the other callers still run.

use parking_lot::Mutex;
use quorate_process::task;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::oneshot;

/// The callers that are woken before other tasks get a turn. Shorter slices gain less than their additional syncs cost.
const SLICE: usize = 1024;

/// Sends answers at once, or through a task.
pub(super) struct Pacing<A>(Arc<Postponed<A>>);

struct Postponed<A> {
    /// The answers that were sent at once since the latest task has ended.
    sent: AtomicUsize,
    /// At most one answer for each caller that waits. A task sends them as long as there are any.
    answers: Mutex<VecDeque<(oneshot::Sender<A>, A)>>,
}

impl<A> Default for Pacing<A> {
    fn default() -> Self {
        Pacing(Arc::new(Postponed {
            sent: AtomicUsize::new(0),
            answers: Mutex::default(),
        }))
    }
}

impl<A: Send + 'static> Pacing<A> {
    #[inline]
    pub(super) fn send(&mut self, caller: oneshot::Sender<A>, answer: A) {
        // A lost reset by the task only ends a slice early.
        let sent = self.0.sent.load(Relaxed);
        if sent >= SLICE {
            return self.postpone(caller, answer);
        }
        self.0.sent.store(sent + 1, Relaxed);
        // An error means that the caller has gone.
        let _ = caller.send(answer);
    }

    fn postpone(&mut self, caller: oneshot::Sender<A>, answer: A) {
        let mut answers = self.0.answers.lock();
        answers.push_back((caller, answer));
        if answers.len() == 1 {
            let postponed = self.0.clone();
            task::spawn_for_request(async move {
                while postponed.send_slice() {
                    tokio::task::yield_now().await;
                }
                postponed.sent.store(0, Relaxed);
            });
        }
    }
}

impl<A> Postponed<A> {
    /// Returns whether answers remain.
    fn send_slice(&self) -> bool {
        let mut answers = self.answers.lock();
        let count = answers.len().min(SLICE);
        for (caller, answer) in answers.drain(..count) {
            let _ = caller.send(answer);
        }
        !answers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_the_slices_of_each_large_batch() {
        let mut pacing = Pacing::default();
        for _ in 0..2 {
            let mut callers = Vec::new();
            for number in 0..4 * SLICE {
                let (caller, answer) = oneshot::channel();
                pacing.send(caller, number);
                callers.push((number, answer));
            }
            let mut slices = Vec::new();
            while !callers.is_empty() {
                let before = callers.len();
                callers.retain_mut(|(number, answer)| answer.try_recv() != Ok(*number));
                slices.extend(Some(before - callers.len()).filter(|woken| *woken > 0));
                let other = task::spawn(async {});
                other.await.unwrap();
            }
            assert!(slices.len() >= 3 && slices[0] == SLICE, "{slices:?}");
        }
    }
}
