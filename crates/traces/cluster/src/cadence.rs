//! A common beat for periodic work, so that an idle node wakes up once for all of it.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// The period of the probes, and of the checks that use their results.
pub(crate) const BEAT: Duration = Duration::from_millis(200);

/// Sleeps until the next multiple of `period` since a moment that all tasks share.
pub(crate) fn next(period: Duration) -> Sleep {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let periods = ORIGIN.elapsed().as_nanos() / period.as_nanos() + 1;
    sleep_until(*ORIGIN + Duration::from_nanos_u128(periods * period.as_nanos()))
}
