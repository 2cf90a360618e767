//! Timeouts that cost no timer if the answer comes soon.
//!
//! Setting and removing a timer costs a write more than its replication does. So a write sets its timers only when it is polled
//! a second time without an answer. One task for all callers wakes those that have waited for some time. It sleeps without a
//! timer while nobody waits, so that a group can rest.

use crate::StateMachine;
use crate::replica::outputs::Shared;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Wakes each waiting caller within half of `shortest_timeout`, until the replica has stopped.
pub(in crate::replica) async fn run<S: StateMachine>(
    shared: Arc<Shared<S>>,
    shortest_timeout: Duration,
) {
    while shared.waiting.needs_reminders().await {
        sleep(shortest_timeout / 4).await;
        shared.waiting.remind();
    }
}

/// When a [`timeout`] sets its timer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::replica) enum Timer {
    AtOnce,
    /// At the second poll. The future must cause one, as a new call of [`Relay::settle`](super::relay::Relay::settle) does.
    WhenReminded,
}

/// Waits for `future`, or returns `None` after `limit`.
pub(in crate::replica) fn timeout<F: Future + Unpin>(
    limit: Duration,
    mut when: Timer,
    mut future: F,
) -> impl Future<Output = Option<F::Output>> {
    let (began, mut timer) = (Instant::now(), None);
    poll_fn(move |context| {
        if let Poll::Ready(output) = Pin::new(&mut future).poll(context) {
            return Poll::Ready(Some(output));
        }
        if std::mem::replace(&mut when, Timer::AtOnce) == Timer::WhenReminded {
            return Poll::Pending;
        }
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(began + limit)));
        // A future that uses up the task's budget in each poll must still time out.
        Pin::new(&mut tokio::task::unconstrained(timer))
            .poll(context)
            .map(|()| None)
    })
}
