//! The figures of one edge of the service graph.
//!
//! A call is withdrawn by counting it with a negative weight. The figures of one collector are negative if another one has
//! counted that call.

use serde::{Deserialize, Serialize};

use super::Count;
use super::calls::Outcome;
use super::histogram::Histogram;

/// The number of hours for which calls are counted separately, so that a window can be queried.
const HOURS: usize = 48;
pub(super) const HOUR_NS: u64 = 3_600_000_000_000;

/// The serialised form has zero in the place of each negative figure.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) calls: Count,
    pub(super) errors: Count,
    /// As the caller sees them.
    pub(super) durations: Histogram,
    /// As the callee sees them.
    pub(super) served: Histogram,
    /// Hour since 1970 and calls in it, ascending.
    pub(super) hours: Vec<(u64, Count)>,
}

impl Counts {
    pub(super) fn count(&mut self, outcome: Outcome, hour: u64) {
        self.calls += Count(outcome.weight);
        self.add_in_hour(hour, Count(outcome.weight));
        self.record(outcome);
    }

    /// Counts the failure and the durations of a call, as far as they are known.
    pub(super) fn record(&mut self, outcome: Outcome) {
        if outcome.is_error {
            self.errors += Count(outcome.weight);
        }
        if let Some(duration) = outcome.duration {
            self.durations.record(duration, outcome.weight);
        }
        if let Some(served) = outcome.served {
            self.served.record(served, outcome.weight);
        }
    }

    /// Withdraws a call unless a total would become negative. Returns whether it did.
    pub(super) fn try_withdraw(&mut self, outcome: Outcome, hour: u64) -> bool {
        let mut rest = self.clone();
        rest.count(outcome.negated(), hour);
        let is_possible = rest.totals().all(|total| total.0 >= 0.0);
        if is_possible {
            *self = rest;
        }
        is_possible
    }

    pub(super) fn add(&mut self, other: &Counts) {
        self.calls += other.calls;
        self.errors += other.errors;
        self.durations.add(&other.durations);
        self.served.add(&other.served);
        for (hour, calls) in &other.hours {
            self.add_in_hour(*hour, *calls);
        }
    }

    pub(super) fn negated(&self) -> Counts {
        Counts {
            calls: Count(-self.calls.0),
            errors: Count(-self.errors.0),
            durations: self.durations.negated(),
            served: self.served.negated(),
            hours: Vec::from_iter(self.hours.iter().map(|(hour, it)| (*hour, Count(-it.0)))),
        }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.totals().all(|total| total.0.abs() < 0.5)
    }

    pub(super) fn has_negative(&self) -> bool {
        let hours = self.hours.iter().map(|(_, calls)| *calls);
        self.totals().chain(hours).any(|count| count.0 <= -0.5)
    }

    fn totals(&self) -> impl Iterator<Item = Count> {
        let histograms = self.durations.totals().chain(self.served.totals());
        [self.calls, self.errors].into_iter().chain(histograms)
    }

    fn add_in_hour(&mut self, hour: u64, calls: Count) {
        match self.hours.binary_search_by_key(&hour, |(hour, _)| *hour) {
            Ok(at) => self.hours[at].1 += calls,
            Err(at) => self.hours.insert(at, (hour, calls)),
        }
        if self.hours.len() > HOURS {
            self.hours.remove(0);
        }
    }
}
