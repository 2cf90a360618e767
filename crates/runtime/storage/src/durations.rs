//! A histogram of durations, for metrics.

use std::time::Duration;

/// The bound of the first bucket. Each further bound is twice the one before, up to 16 seconds.
const FIRST_BOUND: Duration = Duration::from_micros(125);
const BUCKETS: usize = 18;

/// Counts durations in buckets, as a histogram of Prometheus does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    buckets: [u64; BUCKETS],
    count: u64,
    sum: Duration,
}

fn bounds() -> impl Iterator<Item = Duration> {
    (0..BUCKETS).map(|bucket| FIRST_BOUND * (1 << bucket))
}

impl Durations {
    /// Counts one duration.
    pub fn record(&mut self, duration: Duration) {
        if let Some(bucket) = bounds().position(|bound| duration <= bound) {
            self.buckets[bucket] += 1;
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// Each bound in ascending order, with the number of durations that did not exceed it.
    pub fn buckets(&self) -> impl Iterator<Item = (Duration, u64)> {
        bounds().zip(self.buckets).scan(0, |total, (bound, count)| {
            *total += count;
            Some((bound, *total))
        })
    }

    /// The number of all durations, including those beyond the last bound.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The sum of all durations.
    pub fn sum(&self) -> Duration {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_include_their_bound() {
        let mut durations = Durations::default();
        for millis in [1, 2, 3, 60_000] {
            durations.record(Duration::from_millis(millis));
        }
        let counts: Vec<_> = durations.buckets().map(|(_, count)| count).collect();
        assert_eq!(counts[2..7], [0, 1, 2, 3, 3]);
        assert_eq!((counts[BUCKETS - 1], durations.count()), (3, 4));
        assert_eq!(durations.sum(), Duration::from_millis(60_006));
    }
}
