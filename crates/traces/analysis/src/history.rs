//! Latency history: the usual durations of operations.
//!
//! Every operation (service with its namespace, span name, kind) has a histogram of its durations. When a histogram has counted
//! [`DECAY_AT`] spans all its counts are halved, so that recent spans weigh more than older ones.
//!
//! Spans are judged against a baseline that an incident does not move: the median of the 99th percentiles of the last
//! 24 periods, each of at least five minutes and 100 spans. Periods are measured by the spans' own times, so no clock
//! is needed.
//!
//! Names are untrusted input, so the number of operations is limited, and so are each service's [share](crate::quota)
//! of them and the length of names. Operations beyond these limits are not judged, because other operations are no baseline.

use std::time::Duration;

use hashbrown::{Equivalent, HashMap};
use quorate_trace::wire::Span;
use serde::{Deserialize, Serialize};

use crate::baseline::{self, Baseline, Periods};
pub use crate::histogram::DECAY_AT;
use crate::histogram::Histogram;
use crate::patterns::Unusual as Rule;
use crate::{LastUse, SpanIndex, is_same_namespace, quota, times};

/// Default maximum number of operations in a [`History`]; they take 900 bytes each.
pub const OPERATIONS_MAX: usize = 8192;
/// Bytes of a service's name and of a span's that an operation may have.
const NAME_MAX: usize = 512;

/// How much longer than usual a span took.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Unusual {
    /// The operation's usual 99th percentile, in nanoseconds.
    pub p99: u64,
    /// The span's duration divided by `p99`.
    pub ratio: f64,
}

/// Latency histograms per operation. See the [module](self).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Saved", into = "Saved")]
pub struct History {
    operations: HashMap<Operation, Latencies, ahash::RandomState>,
    /// The number of operations of each service name.
    services: HashMap<Box<str>, usize, ahash::RandomState>,
    max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
struct Operation {
    service: Box<str>,
    name: Box<str>,
    kind: u8,
    #[serde(default, skip_serializing_if = "str::is_empty")]
    namespace: Box<str>,
}

/// An operation as a span names it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Named<'a> {
    service: &'a str,
    name: &'a str,
    kind: u8,
    namespace: &'a str,
}

impl Equivalent<Operation> for Named<'_> {
    fn equivalent(&self, key: &Operation) -> bool {
        self.kind == key.kind
            && *self.name == *key.name
            && *self.service == *key.service
            && is_same_namespace(self.namespace, &key.namespace)
    }
}

/// The stored form of a history: operations in order, so that equal histories are equal bytes.
#[derive(Serialize, Deserialize)]
struct Saved {
    max: usize,
    /// Empty. Releases up to 0.9 counted the operations beyond the limits here, and require the field.
    others: Vec<u32>,
    operations: Vec<(Operation, Vec<u32>)>,
    /// The baselines of `others` and then of `operations`. Files of releases up to 0.2 lack them.
    #[serde(default)]
    periods: Vec<Periods>,
    /// The last uses, in the same order; empty if all are recent. Files of releases up to 0.6 lack them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    used: Vec<LastUse>,
    /// The shortest and the longest duration of each of `operations`. Files of releases up to 0.9 lack them.
    #[serde(default)]
    bounds: Vec<(u64, u64)>,
}

impl From<History> for Saved {
    fn from(history: History) -> Self {
        let mut operations: Vec<_> = history.operations.into_iter().collect();
        operations.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        let others = Latencies::default();
        let all = std::iter::once(&others).chain(operations.iter().map(|(_, own)| own));
        let mut used = Vec::from_iter(all.clone().map(|latencies| latencies.used));
        if used.iter().all(LastUse::is_recent) {
            used.clear();
        }
        let periods = all.map(|latencies| latencies.baseline.saved()).collect();
        let bounds = Vec::from_iter(operations.iter().map(|(_, own)| own.histogram.bounds));
        let operations = operations.into_iter();
        Saved {
            max: history.max,
            others: Vec::new(),
            operations: operations
                .map(|(operation, latencies)| (operation, latencies.histogram.saved()))
                .collect(),
            periods,
            used,
            bounds,
        }
    }
}

impl From<Saved> for History {
    fn from(saved: Saved) -> Self {
        let (mut periods, mut used) = (
            saved.periods.into_iter().skip(1),
            saved.used.into_iter().skip(1),
        );
        let (mut history, mut bounds) = (History::new(saved.max), saved.bounds.into_iter());
        for (operation, counts) in saved.operations.into_iter().take(saved.max) {
            let histogram = Histogram::restored(&counts, bounds.next());
            history.insert(
                operation,
                Latencies::restored(histogram, periods.next(), used.next()),
            );
        }
        history
    }
}

impl Default for History {
    fn default() -> Self {
        Self::new(OPERATIONS_MAX)
    }
}

impl History {
    /// An empty history with room for `max` operations.
    pub fn new(max: usize) -> Self {
        History {
            operations: HashMap::default(),
            services: HashMap::default(),
            max,
        }
    }

    /// The history of a finished recording, such as a file, given as the spans of each trace. Stretches of time in
    /// which an operation was much slower than in most of the recording are left out of its baseline.
    pub fn of_recording<'t, 's: 't>(traces: impl IntoIterator<Item = &'t [Span<'s>]>) -> Self {
        let mut history = History::default();
        let mut samples: HashMap<Named<'s>, Vec<(u64, u64)>, ahash::RandomState> =
            HashMap::default();
        for spans in traces {
            let index = SpanIndex::new(spans);
            for (_, span) in (0..).zip(spans).filter(|(at, _)| index.contains(*at)) {
                history.observe(span);
                let sample = times::measured(span).map(|duration| (span.start, duration));
                samples.entry(named(span)).or_default().extend(sample);
            }
        }
        for (named, mut samples) in samples {
            samples.sort_unstable();
            let durations: Vec<u64> = samples.iter().map(|(_, duration)| *duration).collect();
            if let Some(latencies) = history.operations.get_mut(&named)
                && let Some(p99) = baseline::of_recording(&durations)
            {
                latencies.baseline = Baseline::fixed(p99, latencies.histogram.total());
            }
        }
        history
    }

    /// Number of operations that have a histogram of their own.
    pub fn operations(&self) -> usize {
        self.operations.len()
    }

    /// Counts a span.
    pub fn observe(&mut self, span: &Span<'_>) {
        let Some(duration) = times::measured(span) else {
            return;
        };
        let named = named(span);
        let latencies = match self.operations.get_mut(&named) {
            Some(latencies) => Some(latencies),
            None => self.admit(named),
        };
        let Some(latencies) = latencies else { return };
        latencies.used = LastUse::RECENT;
        latencies.histogram.count(duration);
        latencies.baseline.observe(span.start, duration);
    }

    /// Removes the operations that have had no span for `max_age`. See [`LastUse`].
    #[doc(hidden)]
    pub fn expire(&mut self, now_ns: u64, max_age: Duration) {
        self.operations.retain(|operation, latencies| {
            let survives = latencies.used.survives(now_ns, max_age);
            if !survives && let Some(count) = self.services.get_mut(&operation.service) {
                *count -= 1;
            }
            survives
        });
        self.services.retain(|_, count| *count > 0);
    }

    /// The latencies of an operation that has none yet, if there is room.
    fn admit(&mut self, named: Named<'_>) -> Option<&mut Latencies> {
        let fits = named.service.len() + named.namespace.len() + named.name.len() <= NAME_MAX;
        if !fits || !self.has_room_for(named.service) {
            return None;
        }
        let latencies = self.latencies(named).cloned().unwrap_or_default();
        let operation = Operation {
            service: named.service.into(),
            name: named.name.into(),
            kind: named.kind,
            namespace: named.namespace.into(),
        };
        Some(self.insert(operation, latencies))
    }

    fn latencies(&self, named: Named<'_>) -> Option<&Latencies> {
        // Releases up to 0.2 saved their operations without a namespace.
        let namespace = "";
        let saved = || self.operations.get(&Named { namespace, ..named });
        self.operations.get(&named).or_else(saved)
    }

    fn has_room_for(&self, service: &str) -> bool {
        let own = self.services.get(service).copied().unwrap_or(0);
        quota::admits(own, self.operations.len(), self.max)
    }

    fn insert(&mut self, operation: Operation, latencies: Latencies) -> &mut Latencies {
        *self.services.entry(operation.service.clone()).or_default() += 1;
        self.operations.entry(operation).or_insert(latencies)
    }

    /// Checks whether a span took much longer than its operation usually does; `None` if not, or while there
    /// are too few observations.
    pub fn judge(&self, span: &Span<'_>, rule: &Rule) -> Option<Unusual> {
        let duration = times::measured(span)?;
        if duration < rule.min_duration.nanos {
            return None;
        }
        let latencies = self.latencies(named(span))?;
        if latencies.histogram.total() < rule.min_observations.max(1) {
            return None;
        }
        let p99 = latencies.usual_p99();
        let ratio = duration as f64 / p99 as f64;
        (ratio > rule.factor).then_some(Unusual { p99, ratio })
    }
}

fn named<'a>(span: &Span<'a>) -> Named<'a> {
    Named {
        service: span.service,
        name: span.name,
        kind: span.kind as u8,
        namespace: span.service_namespace(),
    }
}

/// The durations of one operation.
#[derive(Clone, Debug, Default)]
struct Latencies {
    histogram: Histogram,
    baseline: Baseline,
    used: LastUse,
}

impl Latencies {
    fn restored(histogram: Histogram, periods: Option<Periods>, used: Option<LastUse>) -> Self {
        let of_counts = || Baseline::fixed(histogram.percentile(0.99), histogram.total()).saved();
        Latencies {
            baseline: Baseline::restored(periods.unwrap_or_else(of_counts)),
            histogram,
            used: used.unwrap_or_default(),
        }
    }

    fn usual_p99(&self) -> u64 {
        // Below 100 spans, the 99th percentile is the slowest span. That is often the one that is being judged,
        // because spans are counted first, so the second slowest is used.
        let so_far = || {
            let spans = f64::from(self.histogram.total());
            self.histogram.percentile((spans - 1.5) / spans)
        };
        self.baseline.p99().unwrap_or_else(so_far)
    }
}
