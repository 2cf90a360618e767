//! The baseline of an operation: the duration that it usually stays below.
//!
//! The 99th percentile of all spans is no baseline, because an incident replaces it as soon as it makes up 1 % of
//! them. Incidents are limited in time, so spans are divided into consecutive periods, and the baseline is the
//! *median* of the periods' 99th percentiles. It moves only when most periods have changed.

use serde::{Deserialize, Serialize};

use crate::histogram::Histogram;

/// Number of periods whose median is the baseline. A change becomes usual after half of them, which is an hour or more.
const PERIODS: usize = 24;
/// Minimum number of spans in a period; fewer have no 99th percentile.
const PERIOD_SPANS: u32 = 100;
/// Minimum length of a period, by the start times of its spans.
const PERIOD_NS: u64 = 5 * 60 * 1_000_000_000;
/// Consecutive spans beyond the period's length that end it, so that a host with a wrong clock does not.
const LATE_SPANS: u32 = 10;
/// While there are fewer than [`PERIODS`], a period may end early if its percentile is at most this multiple of the
/// baseline. A new operation then has a stable baseline within seconds.
const AGREEING_FACTOR: u64 = 2;

/// A recording is divided into at least this many parts, so that an incident may take up a third of it.
const PARTS_MIN: usize = 9;
/// A part of a recording is left out if it is this many times slower than the median part.
const INCIDENT_FACTOR: u64 = 3;

/// A baseline that is learnt from spans as they arrive.
#[derive(Clone, Debug, Default)]
pub(crate) struct Baseline {
    /// The 99th percentiles of the last periods, in nanoseconds, oldest first.
    periods: Vec<u64>,
    median: Option<u64>,
    current: Histogram,
    /// The start time of the first span of the current period.
    since: u64,
    late: u32,
}

/// The stored form of a [`Baseline`]. The current period is not stored.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Periods(Vec<u64>);

impl Baseline {
    /// A baseline that was found by other means, from this many spans.
    pub(crate) fn fixed(p99: u64, spans: u32) -> Self {
        let periods = (spans / PERIOD_SPANS).min(PERIODS as u32) as usize;
        Baseline {
            median: Some(p99),
            ..Baseline::restored(Periods(vec![p99; periods]))
        }
    }

    pub(crate) fn restored(Periods(periods): Periods) -> Self {
        let mut baseline = Baseline::default();
        baseline.extend(&periods);
        baseline
    }

    pub(crate) fn saved(&self) -> Periods {
        Periods(self.periods.clone())
    }

    /// The baseline in nanoseconds; `None` until the first period has ended.
    pub(crate) fn p99(&self) -> Option<u64> {
        self.median
    }

    /// Counts a span by its start time and its duration.
    pub(crate) fn observe(&mut self, start: u64, duration: u64) {
        if self.current.total() == 0 {
            self.since = start;
        }
        self.current.count(duration);
        self.late = match start.abs_diff(self.since) >= PERIOD_NS {
            true => self.late + 1,
            false => 0,
        };
        let spans = self.current.total();
        let is_due = spans >= PERIOD_SPANS && self.late >= LATE_SPANS;
        let may_end_early = self.periods.len() < PERIODS && spans.is_multiple_of(PERIOD_SPANS);
        if is_due || may_end_early {
            let p99 = self.current.percentile(0.99);
            let agrees = |median: u64| p99 <= median.saturating_mul(AGREEING_FACTOR);
            if is_due || self.median.is_none_or(agrees) {
                self.extend(&[p99]);
                self.current.clear();
                self.late = 0;
            }
        }
    }

    fn extend(&mut self, periods: &[u64]) {
        self.periods.extend(periods.iter().map(|p99| *p99.max(&1)));
        let surplus = self.periods.len().saturating_sub(PERIODS);
        self.periods.drain(..surplus);
        self.median = quantile(&mut self.periods.clone(), 0.5);
    }
}

/// The 99th percentile of a whole recording without its incidents; `durations` are in the order of their start.
///
/// Unlike [`Baseline`], this also works if the recording begins with the incident, or is only minutes long.
pub(crate) fn of_recording(durations: &[u64]) -> Option<u64> {
    let count = (durations.len().div_ceil(PERIOD_SPANS as usize))
        .max(PARTS_MIN)
        .min(durations.len());
    let bound = |part: usize| part * durations.len() / count;
    let mut parts: Vec<Vec<u64>> = (0..count)
        .map(|part| durations[bound(part)..bound(part + 1)].to_vec())
        .collect();
    let mut is_usual = vec![true; count];
    // The 99th percentile finds short incidents, and the 90th finds incidents of operations with a long tail.
    for share in [0.9, 0.99] {
        let tails = parts.iter_mut().map(|part| quantile(part, share));
        let tails: Vec<u64> = tails.collect::<Option<_>>()?;
        let limit = quantile(&mut tails.clone(), 0.5)?.saturating_mul(INCIDENT_FACTOR);
        for (is_usual, tail) in is_usual.iter_mut().zip(tails) {
            *is_usual &= tail <= limit;
        }
    }
    let usual = parts.iter().zip(is_usual).filter(|(_, is_usual)| *is_usual);
    let mut usual: Vec<u64> = usual.flat_map(|(part, _)| part).copied().collect();
    quantile(&mut usual, 0.99).map(|p99| p99.max(1))
}

/// The smallest value that at least this share of the values does not exceed. Reorders the values.
pub(crate) fn quantile(values: &mut [u64], share: f64) -> Option<u64> {
    let last = values.len().checked_sub(1)?;
    let rank = ((values.len() as f64 * share).ceil() as usize).saturating_sub(1);
    Some(*values.select_nth_unstable(rank.min(last)).1)
}
