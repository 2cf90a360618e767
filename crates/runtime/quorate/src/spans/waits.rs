//! The span of a wait. It is not entered, so it has no children, and it ends as cancelled if its future is dropped.

use super::{Fallible, caller, child_span};
use std::time::Duration;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout_at};

/// The `error.type` of a wait that has reached its own time limit.
pub const TIMED_OUT: &str = "timed out";

/// A [`Fallible`] span with this name, below the caller's span.
#[doc(hidden)]
#[macro_export]
macro_rules! wait_span {
    ($name:literal) => {
        $crate::spans::Fallible::new($crate::spans::child_span!($crate::spans::caller(), $name))
    };
}

/// Awaits `event`, and then ends `span`.
pub async fn during<T>(mut span: Fallible, event: impl Future<Output = T>) -> T {
    let output = event.await;
    span.failure = None;
    output
}

/// Like [`during`], with a deadline at which `span` fails.
pub async fn until<T>(
    span: Fallible,
    deadline: Instant,
    event: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    end_as(span, timeout_at(deadline, event).await, |_| TIMED_OUT)
}

/// Ends `span` with `result`, and returns that. `error_type` gives one of a few fixed words.
#[inline]
pub fn end_as<T, E>(
    mut span: Fallible,
    result: Result<T, E>,
    error_type: impl FnOnce(&E) -> &'static str,
) -> Result<T, E> {
    span.failure = result.as_ref().err().map(error_type);
    result
}

/// Sleeps for the `pause` before a retry.
pub async fn back_off(pause: Duration) {
    let span = Fallible::new(child_span!(caller(), "back off"));
    during(span, sleep(pause)).await;
}
