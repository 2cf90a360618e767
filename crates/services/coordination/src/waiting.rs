//! Warnings for waits that have no time limit.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

/// The time after which a wait that is usually short is reported.
const LONG: Duration = Duration::from_secs(5);

/// Awaits `future`, and logs one warning if that takes long.
pub(crate) async fn warn_if_long<T>(future: impl Future<Output = T>, warning: &str) -> T {
    let mut future = pin!(future);
    if let Ok(output) = timeout(LONG, &mut future).await {
        return output;
    }
    tracing::warn!("{warning}");
    future.await
}

/// Reports once for each outage that a request is being retried.
#[derive(Default)]
pub(crate) struct Outage {
    is_reported: bool,
}

impl Outage {
    pub(crate) fn failed(&mut self, error: &impl std::fmt::Display) {
        if !std::mem::replace(&mut self.is_reported, true) {
            tracing::warn!(
                "the cluster does not answer; retrying until the lease expires: {error}"
            );
        }
    }

    pub(crate) fn answered(&mut self) {
        self.is_reported = false;
    }
}
