//! Detection of time during which the host is suspended.
//!
//! [`Instant`](std::time::Instant) stands still then (rust-lang/rust#87906), and the clocks of other members do not: a
//! timer would fire too late for what this node has announced to them.

use quorate_process::clock;
use std::time::Duration;

/// Readings of two clocks are so close to each other, or they are made again later.
const CLOSE: Duration = Duration::from_millis(1);

/// A measurement fails only if the thread is interrupted within it, so this many do not all fail.
const ATTEMPTS: u32 = 10;

/// The lead of the continuous clock over the one that stops, as far as it was reported. `None` until it is measured.
#[derive(Debug)]
pub(crate) struct Suspension(Option<Duration>);

impl Suspension {
    pub(crate) fn new() -> Self {
        Suspension(total())
    }

    /// The time in which the machine was suspended since the last call.
    pub(crate) fn added(&mut self) -> Duration {
        // A turn that misses a suspension could use a lease that has expired.
        let total = (0..ATTEMPTS).find_map(|_| total());
        total.map_or(Duration::ZERO, |total| self.reach(total))
    }

    fn reach(&mut self, total: Duration) -> Duration {
        let known = self.0.get_or_insert(total);
        if total.abs_diff(*known) < CLOSE {
            return Duration::ZERO;
        }
        // On macOS the clocks drift apart, so the lead can also shrink.
        total.saturating_sub(std::mem::replace(known, total))
    }
}

/// `None` if it cannot be measured now.
fn total() -> Option<Duration> {
    let (awake, all, later) = (clock::awake(), clock::continuous(), clock::awake());
    (later.saturating_sub(awake) < CLOSE).then(|| all.saturating_sub(later))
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
    fn drift_does_not_hide_a_suspension() {
        let mut suspension = Suspension(None);
        let added = [100, 97, 99].map(|total| suspension.reach(Duration::from_secs(total)));
        assert_eq!(added, [0, 0, 2].map(Duration::from_secs));
    }

    #[test]
    fn a_suspension_is_told_once() {
        let mut suspension = Suspension(Some(Duration::ZERO));
        let total = Duration::from_secs(1);
        assert_eq!(
            [0, 1].map(|_| suspension.reach(total)),
            [total, Duration::ZERO]
        );
    }
}
