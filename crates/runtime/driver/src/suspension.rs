//! Detection of time during which the host is suspended.
//!
//! [`Instant`](std::time::Instant) stands still then (rust-lang/rust#87906), and the clocks of other members do not: a
//! timer would fire too late for what this node has announced to them.

use std::time::Duration;

/// Readings of two clocks are so close to each other, or they are made again later.
const CLOSE: Duration = Duration::from_millis(1);

/// How long this machine has been suspended since it was started.
#[derive(Debug)]
pub(crate) struct Suspension(Duration);

impl Suspension {
    pub(crate) fn new() -> Self {
        Suspension(total().unwrap_or_default())
    }

    /// The time in which the machine was suspended since the last call.
    pub(crate) fn added(&mut self) -> Duration {
        self.reach(total().unwrap_or_default())
    }

    fn reach(&mut self, total: Duration) -> Duration {
        let added = total.saturating_sub(self.0);
        if added < CLOSE {
            return Duration::ZERO;
        }
        self.0 = total;
        added
    }
}

/// `None` if it cannot be measured now.
#[cfg(target_os = "linux")]
fn total() -> Option<Duration> {
    use rustix::time::{ClockId, clock_gettime};
    let read = |clock| Duration::try_from(clock_gettime(clock)).ok();
    let awake = read(ClockId::Monotonic)?;
    let all = read(ClockId::Boottime)?;
    let later = read(ClockId::Monotonic)?;
    (later.saturating_sub(awake) < CLOSE).then(|| all.saturating_sub(later))
}

#[cfg(not(target_os = "linux"))]
fn total() -> Option<Duration> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_is_awake_was_not_suspended() {
        let mut suspension = Suspension::new();
        let added: Duration = (0..10_000).map(|_| suspension.added()).sum();
        assert_eq!(added, Duration::ZERO);
    }

    #[test]
    fn a_suspension_is_told_once() {
        let mut suspension = Suspension(Duration::ZERO);
        let total = Duration::from_secs(1);
        assert_eq!(
            [0, 1].map(|_| suspension.reach(total)),
            [total, Duration::ZERO]
        );
    }
}
