//! When the sealers begin their next round.
//!
//! A round has a fixed cost: a sync of the store, and in a cluster also five messages and a sync for each further copy. Under a
//! steady load some trace is nearly always due, so sealers that never paused would pay that cost for a few traces at a time.
//!
//! The sealers do not pause while they are behind, or while half of `assembly.memory` is in use.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_assembly::Millis;

use crate::pipeline::millis;

/// A trace waits for a round for at most this part of the quiet window, and never longer than the maximum.
const INTERVALS_PER_QUIET: u32 = 12;
const INTERVAL_MAX: Duration = Duration::from_millis(250);

/// The time of the next round, which all sealers share.
pub struct Pace {
    interval_ms: u64,
    next_ms: AtomicU64,
}

impl Pace {
    pub fn new(quiet: Duration) -> Pace {
        Pace {
            interval_ms: millis((quiet / INTERVALS_PER_QUIET).min(INTERVAL_MAX)),
            next_ms: AtomicU64::new(0),
        }
    }

    /// Gives the next round to the caller if it is due. Otherwise returns the time until then.
    pub fn claim(&self, Millis(now): Millis) -> Result<(), Duration> {
        let claim = |next| (next <= now).then_some(now + self.interval_ms);
        let order = Ordering::Relaxed;
        match self.next_ms.fetch_update(order, order, claim) {
            Ok(_) => Ok(()),
            Err(next) => Err(Duration::from_millis(next - now)),
        }
    }

    /// Makes the next round due at once.
    pub fn hurry(&self) {
        self.next_ms.store(0, Ordering::Relaxed);
    }
}
