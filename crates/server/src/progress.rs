//! Detects a replica that knows a leader but no longer applies its log.

use std::convert::Infallible;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use quorate::{Index, Replica, StateMachine, Wire};
use tokio::time::{Instant, sleep};

/// The interval at which a replica is examined.
const EXAMINE_EVERY: Duration = Duration::from_millis(500);

/// The time without progress after which a replica is not ready.
const STALL: Duration = Duration::from_secs(5);

/// The last applied entry of a replica, and the last time at which it had applied more or had nothing left to apply.
pub(crate) struct Progress(Mutex<(Index, Instant)>);

impl Progress {
    pub(crate) fn new() -> Self {
        Progress(Mutex::new((Index(0), Instant::now())))
    }

    /// Examines `replica` regularly. A replica that does not answer makes no progress either.
    pub(crate) async fn follow<S>(&self, replica: &Replica<S>) -> Infallible
    where
        S: StateMachine<Command: Wire, Query: Wire>,
    {
        loop {
            if let (Ok(last), Ok(applied)) =
                (replica.last_entry().await, replica.last_applied().await)
            {
                self.observe(last, applied, Instant::now());
            }
            sleep(EXAMINE_EVERY).await;
        }
    }

    fn observe(&self, last: Index, applied: Index, now: Instant) {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if applied >= last || applied != seen.0 {
            *seen = (applied, now);
        }
    }

    /// Returns the reason why the replica is not ready, if it has stalled.
    pub(crate) fn check(&self, now: Instant) -> Result<(), String> {
        let (Index(applied), since) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match now.saturating_duration_since(since) {
            stalled if stalled < STALL => Ok(()),
            stalled => Err(format!(
                "no progress: nothing after log entry {applied} was applied for {} s",
                stalled.as_secs()
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_that_stay_unapplied_are_a_stall() {
        let (progress, mut now) = (Progress::new(), Instant::now());
        for (last, applied, is_ready) in [
            (3, 3, true),
            (3, 3, true),
            (9, 4, true),
            (9, 4, false),
            (9, 5, true),
        ] {
            now += STALL;
            progress.observe(Index(last), Index(applied), now);
            assert_eq!(progress.check(now).is_ok(), is_ready, "{applied} of {last}");
        }
        assert!(progress.check(now + STALL).is_err(), "no answer");
    }
}
