//! When the sealers begin their next round.
//!
//! A round has a fixed cost: a sync of the store, and in a cluster also five messages and a sync for each further copy. Under a
//! steady load some trace is nearly always due, so sealers that never paused would pay that cost for a few traces at a time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_assembly::Millis;

use crate::pipeline::millis;

/// A trace waits for a round for at most this part of the quiet window, and never longer than the maximum.
const INTERVALS_PER_QUIET: u32 = 12;
const INTERVAL_MAX: Duration = Duration::from_millis(250);

/// The time of the next round, which all sealers share.
pub(crate) struct Pace {
    interval_ms: u64,
    next_ms: AtomicU64,
}

impl Pace {
    pub(crate) fn new(quiet: Duration) -> Pace {
        Pace {
            interval_ms: millis((quiet / INTERVALS_PER_QUIET).min(INTERVAL_MAX)),
            next_ms: AtomicU64::new(0),
        }
    }

    /// Gives the next round to the caller if it is due. Otherwise returns the time until then.
    pub(crate) fn claim(&self, Millis(now): Millis) -> Result<(), Duration> {
        let claim = |next| (next <= now).then_some(now + self.interval_ms);
        let order = Ordering::Relaxed;
        match self.next_ms.fetch_update(order, order, claim) {
            Ok(_) => Ok(()),
            Err(next) => Err(Duration::from_millis(next - now)),
        }
    }

    /// Makes the next round due at once.
    pub(crate) fn hurry(&self) {
        self.next_ms.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_round_begins_in_each_interval_unless_there_is_a_backlog() {
        for (quiet_ms, interval_ms) in [(120, 10), (3_000, 250), (60_000, 250)] {
            let pace = Pace::new(Duration::from_millis(quiet_ms));
            assert_eq!(pace.claim(Millis(7)), Ok(()));
            let rest = Duration::from_millis(interval_ms - 1);
            assert_eq!(pace.claim(Millis(8)), Err(rest));
            assert_eq!(pace.claim(Millis(7 + interval_ms)), Ok(()));
            pace.hurry();
            assert_eq!(pace.claim(Millis(7 + interval_ms)), Ok(()));
        }
    }
}
