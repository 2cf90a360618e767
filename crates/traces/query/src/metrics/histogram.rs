//! Durations in buckets of a quarter of a power of two: quantiles are off by a quarter at most, and by a
//! tenth on average. They lie between the shortest and the longest duration.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Count;

/// Buckets of each power of two.
const STEPS: u32 = 4;
/// Below 2^10 ns, a microsecond, everything is one bucket.
const LOWEST: u32 = 10;
/// From 2^44 ns, almost five hours, everything is one bucket.
const HIGHEST: u32 = 44;
const BUCKETS: usize = ((HIGHEST - LOWEST) * STEPS) as usize + 2;

/// The powers of two, in nanoseconds, whose counts are reported to Prometheus: 1 ms to 17 s, as near as they come to
/// the boundaries that Tempo has.
const TOLD: std::ops::RangeInclusive<u32> = 20..=34;

/// A histogram of durations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub(super) struct Histogram {
    counts: Box<[Count; BUCKETS]>,
    sum_ns: Count,
    /// The shortest and the longest duration, if there was one.
    bounds_ns: Option<(u64, u64)>,
}

/// The saved form of a histogram.
#[derive(Serialize, Deserialize)]
struct Saved {
    sum_ns: Count,
    /// Without the zeros at the end.
    counts: Vec<Count>,
    /// Releases up to 0.9 lack this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bounds_ns: Option<(u64, u64)>,
}

impl From<Histogram> for Saved {
    fn from(histogram: Histogram) -> Self {
        let used = histogram.counts.iter().rposition(|count| count.0 > 0.0);
        Saved {
            sum_ns: histogram.sum_ns,
            counts: histogram.counts[..used.map_or(0, |last| last + 1)].to_vec(),
            bounds_ns: histogram.bounds_ns,
        }
    }
}

impl From<Saved> for Histogram {
    fn from(saved: Saved) -> Self {
        let mut histogram = Histogram::default();
        for (own, count) in histogram.counts.iter_mut().zip(saved.counts) {
            *own = count;
        }
        histogram.sum_ns = saved.sum_ns;
        let is_used = histogram.counts.iter().any(|count| count.0 > 0.0);
        histogram.bounds_ns = saved.bounds_ns.or(is_used.then_some((0, u64::MAX)));
        histogram
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram {
            counts: Box::new([Count::default(); BUCKETS]),
            sum_ns: Count::default(),
            bounds_ns: None,
        }
    }
}

fn bucket(ns: u64) -> usize {
    if ns < 1 << LOWEST {
        return 0;
    }
    let power = ns.ilog2();
    if power >= HIGHEST {
        return BUCKETS - 1;
    }
    // The two bits below the highest one say which quarter it is.
    let quarter = (ns >> (power - 2)) as u32 & 3;
    ((power - LOWEST) * STEPS + quarter) as usize + 1
}

/// Where a bucket ends; it begins where the one before it ends.
fn end(bucket: usize) -> f64 {
    let power = LOWEST as usize + bucket / STEPS as usize;
    let quarter = bucket % STEPS as usize;
    2f64.powi(power as i32) * (1.0 + quarter as f64 / f64::from(STEPS))
}

impl Histogram {
    /// Counts a duration `weight` times.
    pub(super) fn record(&mut self, ns: u64, weight: f64) {
        self.counts[bucket(ns)] += Count(weight);
        self.sum_ns += Count(ns as f64 * weight);
        self.include((ns, ns));
    }

    fn include(&mut self, (least, greatest): (u64, u64)) {
        let own = self.bounds_ns.get_or_insert((least, greatest));
        *own = (own.0.min(least), own.1.max(greatest));
    }

    /// Adds what another has counted.
    pub(super) fn add(&mut self, other: &Histogram) {
        for (own, others) in self.counts.iter_mut().zip(other.counts.iter()) {
            *own += *others;
        }
        self.sum_ns += other.sum_ns;
        if let Some(bounds_ns) = other.bounds_ns {
            self.include(bounds_ns);
        }
    }

    pub(super) fn negated(&self) -> Histogram {
        Histogram {
            counts: Box::new(self.counts.map(|count| Count(-count.0))),
            sum_ns: Count(-self.sum_ns.0),
            bounds_ns: self.bounds_ns,
        }
    }

    /// The counts of all buckets, and the sum.
    pub(super) fn totals(&self) -> impl Iterator<Item = Count> {
        self.counts.iter().copied().chain([self.sum_ns])
    }

    /// Milliseconds that so great a part of the durations does not exceed, interpolated in its bucket.
    pub(super) fn quantile_ms(&self, part: f64) -> f64 {
        let (least, greatest) = self.bounds_ns.unwrap_or_default();
        let wanted = part * Count::sum(self.counts.iter().filter(|count| count.0 > 0.0)).0;
        let mut before = 0.0;
        for (at, count) in self
            .counts
            .iter()
            .enumerate()
            .filter(|(_, count)| count.0 > 0.0)
        {
            let count = count.0;
            if before + count >= wanted {
                let start = if at == 0 { 0.0 } else { end(at - 1) };
                let within = (wanted - before) / count;
                let estimate = start + (end(at) - start) * within;
                return estimate.max(least as f64).min(greatest as f64) / 1e6;
            }
            before += count;
        }
        0.0
    }

    /// Its series in Prometheus's text format: buckets, sum and count, with these labels.
    pub(super) fn render(&self, out: &mut dyn fmt::Write, name: &str, labels: &str) -> fmt::Result {
        for power in TOLD {
            let below = ((power - LOWEST) * STEPS) as usize + 1;
            let count = Count::sum(&self.counts[..below]);
            let seconds = 2f64.powi(power as i32) / 1e9;
            writeln!(out, "{name}_bucket{{{labels},le=\"{seconds}\"}} {count}")?;
        }
        let count = Count::sum(self.counts.iter());
        writeln!(out, "{name}_bucket{{{labels},le=\"+Inf\"}} {count}")?;
        writeln!(out, "{name}_sum{{{labels}}} {}", self.sum_ns.0 / 1e9)?;
        writeln!(out, "{name}_count{{{labels}}} {count}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn quantiles_are_off_by_a_bucket_at_most(
            mut durations in proptest::collection::vec(1_024u64..1 << 43, 1..300),
            part in 0.01f64..1.0,
        ) {
            let mut histogram = Histogram::default();
            durations.iter().for_each(|ns| histogram.record(*ns, 1.0));
            durations.sort_unstable();
            let rank = (part * durations.len() as f64).ceil() as usize;
            let exact = durations[rank.max(1) - 1] as f64 / 1e6;
            let found = histogram.quantile_ms(part);
            prop_assert!((found / exact - 1.0).abs() <= 0.25, "{found} for {exact}");
        }

        #[test]
        fn a_duration_is_before_the_end_of_its_bucket(ns in 0u64..1 << HIGHEST) {
            let at = bucket(ns);
            prop_assert!((ns as f64) < end(at));
            prop_assert!(at == 0 || end(at - 1) <= ns as f64);
        }
    }

    #[test]
    fn extremes_have_buckets() {
        let mut histogram = Histogram::default();
        histogram.record(0, 1.0);
        histogram.record(u64::MAX, 1.0);
        assert_eq!(histogram.counts[0].0, 1.0);
        assert_eq!(histogram.counts[BUCKETS - 1].0, 1.0);
        assert_eq!(Histogram::default().quantile_ms(0.5), 0.0);
    }
}
