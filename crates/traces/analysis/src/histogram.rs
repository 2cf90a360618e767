//! A histogram of durations with logarithmic buckets, four per doubling, so that a percentile is off by 9 % at most.

/// Number of spans at which a histogram halves its counts.
pub const DECAY_AT: u32 = 1 << 14;
/// From 1 µs to 73 minutes.
const BUCKETS: usize = 128;
const BUCKETS_PER_DOUBLING: f64 = 4.0;
const FIRST_BUCKET_NS: f64 = 1_000.0;

#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    /// No count exceeds [`DECAY_AT`].
    counts: Box<[u16; BUCKETS]>,
    total: u32,
    /// The shortest and the longest duration, between which every percentile lies.
    pub(crate) bounds: (u64, u64),
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram {
            counts: Box::new([0; BUCKETS]),
            total: 0,
            bounds: (u64::MAX, 0),
        }
    }
}

impl Histogram {
    pub(crate) fn total(&self) -> u32 {
        self.total
    }

    pub(crate) fn count(&mut self, duration: u64) {
        self.bounds = (self.bounds.0.min(duration), self.bounds.1.max(duration));
        self.counts[bucket(duration)] += 1;
        self.total += 1;
        self.decay();
    }

    pub(crate) fn clear(&mut self) {
        *self = Histogram::default();
    }

    fn decay(&mut self) {
        while self.total >= DECAY_AT {
            self.counts.iter_mut().for_each(|count| *count /= 2);
            self.total = self.sum();
        }
    }

    fn sum(&self) -> u32 {
        self.counts.iter().copied().map(u32::from).sum()
    }

    /// The middle of the bucket in which the percentile lies; `u64::MAX` if the histogram is empty.
    pub(crate) fn percentile(&self, percentile: f64) -> u64 {
        let wanted = (f64::from(self.total) * percentile.clamp(0.0, 1.0)).ceil();
        let wanted = (wanted as u32).max(1);
        let mut below = 0;
        let found = self.counts.iter().position(|count| {
            below += u32::from(*count);
            below >= wanted
        });
        let (least, greatest) = self.bounds;
        found.map_or(u64::MAX, |bucket| middle(bucket).max(least).min(greatest))
    }

    /// The counts, without trailing zeros.
    pub(crate) fn saved(&self) -> Vec<u32> {
        let used = self.counts.iter().rposition(|count| *count > 0);
        let counts = &self.counts[..used.map_or(0, |last| last + 1)];
        counts.iter().copied().map(u32::from).collect()
    }

    pub(crate) fn restored(counts: &[u32], bounds: Option<(u64, u64)>) -> Self {
        let mut histogram = Histogram {
            bounds: bounds.unwrap_or((0, u64::MAX)),
            ..Histogram::default()
        };
        for (own, count) in histogram.counts.iter_mut().zip(counts) {
            *own = (*count).min(DECAY_AT) as u16;
        }
        histogram.total = histogram.sum();
        histogram.decay();
        histogram
    }
}

/// The bucket of a duration in nanoseconds: four times the binary logarithm of its microseconds, rounded down.
fn bucket(duration: u64) -> usize {
    // That is the exponent of the fourth power, which costs less than a call of `log2`.
    let micros = duration as f64 / FIRST_BUCKET_NS;
    let square = micros * micros;
    let biased_exponent = ((square * square).to_bits() >> 52) as usize;
    biased_exponent.saturating_sub(1023).min(BUCKETS - 1)
}

fn middle(bucket: usize) -> u64 {
    let doublings = (bucket as f64 + 0.5) / BUCKETS_PER_DOUBLING;
    (FIRST_BUCKET_NS * doublings.exp2()) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_within_nine_percent() {
        let mut histogram = Histogram::default();
        for duration in 1..=10_000 {
            histogram.count(duration * 10_000);
        }
        for (percentile, exact) in [(0.5, 50e6), (0.99, 99e6), (1.0, 100e6)] {
            let off = histogram.percentile(percentile) as f64 / exact;
            assert!((0.91..=1.1).contains(&off), "{percentile}: {off}");
        }
    }

    #[test]
    fn old_counts_decay() {
        let mut histogram = Histogram::default();
        (0..DECAY_AT).for_each(|_| histogram.count(1_000_000_000));
        assert_eq!(histogram.percentile(0.99), 1_000_000_000);
        // Ten halvings later, the slow spans are fewer than one in a hundred.
        (0..10 * DECAY_AT).for_each(|_| histogram.count(1_000_000));
        assert!(histogram.percentile(0.99) < 1_100_000);
        assert!(histogram.total < DECAY_AT);
    }

    #[test]
    fn buckets_are_those_of_saved_histories() {
        assert_eq!(bucket(0), 0);
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
        for at in 0..BUCKETS {
            assert_eq!(bucket(middle(at)), at);
        }
        for duration in (1..20_000_u64).map(|step| step * step * 997) {
            let by_logarithm = (duration as f64 / FIRST_BUCKET_NS).log2() * BUCKETS_PER_DOUBLING;
            assert_eq!(bucket(duration), by_logarithm as usize, "{duration}");
        }
    }
}
