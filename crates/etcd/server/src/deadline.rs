//! One deadline for all the waits of a request: in queues, for the leader, and for the store.
//!
//! The time begins with the first wait, which is when the request has arrived completely. So an upload over a slow link does
//! not count. A read that has begun is not interrupted either, because a long list may need more time.

use crate::config::Config;
use crate::errors::{Reply, timed_out};
use std::cell::OnceCell;
use tokio::time::{Instant, timeout_at};

tokio::task_local! {
    static DEADLINE: OnceCell<Instant>;
}

/// Gives all waits of `request` the same deadline. Outside of this function, each wait has its own.
pub(crate) fn shared<F: Future>(request: F) -> impl Future<Output = F::Output> {
    DEADLINE.scope(OnceCell::new(), request)
}

/// Waits for `event` until the deadline of the current request.
pub(crate) fn wait<F: Future>(
    config: &Config,
    event: F,
) -> impl Future<Output = Reply<F::Output>> + use<F> {
    let from_now = || Instant::now() + config.request_timeout();
    let deadline = DEADLINE.try_with(|it| *it.get_or_init(from_now));
    let waiting = timeout_at(deadline.unwrap_or_else(|_| from_now()), event);
    futures_util::TryFutureExt::map_err(waiting, |_| timed_out())
}
