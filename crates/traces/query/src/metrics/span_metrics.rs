//! Rate, errors and duration of every operation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

use ahash::{AHashMap, RandomState};
use parking_lot::Mutex;
use quorate_analysis::{LastUse, quota, times};
use quorate_trace::wire::{Span, SpanKind, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::histogram::Histogram;
use super::{Count, Label, OTHER, OVERFLOW_SHARE, bounded, listed};

/// Calls, errors and durations by service, operation and kind.
///
/// A sampled span counts with its [adjusted count](Span::adjusted_count). Each service gets [a share](quota) of the
/// operations, and its further ones are counted together as [`OTHER`]. So an application that puts identifiers into its
/// span names loses detail in its own metrics only, and memory stays bounded.
pub struct SpanMetrics {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    operations: Vec<(Key<String>, Cell)>,
    operations_max: usize,
    /// Positions of operations, by a keyed hash, so that a look-up needs no owned key.
    positions: AHashMap<u64, usize>,
    hasher: RandomState,
    /// The number of operations of each service, by a keyed hash of its name and namespace.
    services: AHashMap<u64, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Key<T> {
    service: T,
    namespace: T,
    operation: T,
    /// OTLP's number of the span kind.
    kind: u8,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Cell {
    by_status: [Count; 3],
    durations: Histogram,
    /// Spans per second, in a snapshot [that has rates](SpanMetricsSnapshot::with_rates).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    per_second: Option<f64>,
    #[serde(skip)]
    used: LastUse,
}

/// A copy of [`SpanMetrics`] that can be serialised, and merged with those of other collectors.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SpanMetricsSnapshot {
    /// Sorted by key.
    operations: Vec<(Key<String>, Cell)>,
}

/// The metrics of one operation since the start of the process.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OperationMetrics {
    pub service: String,
    pub operation: String,
    /// `server`, `client` and so on.
    pub kind: &'static str,
    /// Spans.
    pub calls: u64,
    /// Spans with an error status.
    pub errors: u64,
    /// Median span duration in milliseconds.
    pub p50_ms: f64,
    /// 95th percentile of the span duration, in milliseconds.
    pub p95_ms: f64,
    /// 99th percentile of the span duration, in milliseconds.
    pub p99_ms: f64,
}

impl Default for SpanMetrics {
    /// Metrics for at most 10 000 operations: about 14 MB when full.
    fn default() -> Self {
        SpanMetrics::new(10_000)
    }
}

impl SpanMetrics {
    /// Metrics for about `operations_max` operations, each counted once per service and kind. The entries for
    /// [`OTHER`] can add a tenth to that.
    pub fn new(operations_max: usize) -> Self {
        SpanMetrics {
            state: Mutex::new(State {
                operations_max,
                ..State::default()
            }),
        }
    }

    /// Number of distinct operations tracked.
    pub fn operations(&self) -> usize {
        self.state.lock().operations.len()
    }

    /// Counts these spans.
    pub fn observe(&self, spans: &[Span<'_>]) {
        self.observe_each(&mut spans.iter());
    }

    /// Like [`SpanMetrics::observe`], for spans that are not in one slice.
    #[doc(hidden)]
    pub fn observe_each(&self, spans: &mut dyn Iterator<Item = &Span<'_>>) {
        let mut state = self.state.lock();
        for span in spans {
            let weight = span.adjusted_count();
            let cell = state.cell(Key {
                service: bounded(span.service),
                namespace: bounded(span.service_namespace()),
                operation: bounded(span.name),
                kind: span.kind as u8,
            });
            cell.used = LastUse::RECENT;
            cell.by_status[span.status as usize] += Count(weight);
            if let Some(duration) = times::measured(span) {
                cell.durations.record(duration, weight);
            }
        }
    }

    /// Removes the operations that have had no span for `max_age`. See [`LastUse`].
    #[doc(hidden)]
    pub fn expire(&self, now_ns: u64, max_age: Duration) {
        let state = &mut *self.state.lock();
        let operations = &mut state.operations;
        operations.retain_mut(|(_, cell)| cell.used.survives(now_ns, max_age));
        if operations.len() < state.positions.len() {
            state.index_again();
        }
    }

    /// A copy of all counts.
    pub fn snapshot(&self) -> SpanMetricsSnapshot {
        let mut operations = self.state.lock().operations.clone();
        operations.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        SpanMetricsSnapshot { operations }
    }

    /// All metrics, the busiest operations first.
    pub fn report(&self) -> Vec<OperationMetrics> {
        self.snapshot().report()
    }

    /// All metrics in Prometheus's text format: `traces_spanmetrics_calls_total` and the histogram
    /// `traces_spanmetrics_latency` in seconds.
    pub fn prometheus(&self) -> String {
        let operations = self.snapshot().operations;
        let labelled: Vec<_> = (operations.iter())
            .map(|(key, cell)| (key.labels(), cell))
            .collect();
        let mut out = String::from(
            "# HELP traces_spanmetrics_calls_total Spans of sealed traces since the start of the process\n\
             # TYPE traces_spanmetrics_calls_total counter\n",
        );
        for (labels, cell) in &labelled {
            for (status, count) in ["UNSET", "OK", "ERROR"].iter().zip(cell.by_status) {
                if count.rounded() > 0 {
                    // Writing to a String cannot fail.
                    let _ = writeln!(
                        out,
                        "traces_spanmetrics_calls_total{{{labels},status_code=\"STATUS_CODE_{status}\"}} {count}"
                    );
                }
            }
        }
        out.push_str("# HELP traces_spanmetrics_latency Duration of spans in seconds\n");
        out.push_str("# TYPE traces_spanmetrics_latency histogram\n");
        for (labels, cell) in &labelled {
            let _ = cell
                .durations
                .render(&mut out, "traces_spanmetrics_latency", labels);
        }
        out
    }
}

impl SpanMetricsSnapshot {
    /// Adds the average rates of a collector that has counted for this long. The nodes of a cluster have started at
    /// different times, so a merge adds up their rates. An operation has no rate if one of its parts has none.
    #[must_use]
    pub fn with_rates(mut self, uptime: Duration) -> Self {
        for (_, cell) in &mut self.operations {
            cell.per_second = Some(Count::sum(&cell.by_status).0 / uptime.as_secs_f64().max(1.0));
        }
        self
    }

    /// Adds the spans that another collector has counted. The order in which snapshots are merged does not matter.
    pub fn merge(&mut self, other: SpanMetricsSnapshot) {
        let mut merged: BTreeMap<_, Cell> = BTreeMap::new();
        for (key, cell) in self.operations.drain(..).chain(other.operations) {
            let Some(sum) = merged.get_mut(&key) else {
                merged.insert(key, cell);
                continue;
            };
            sum.per_second = sum.per_second.zip(cell.per_second).map(|(a, b)| a + b);
            for (own, others) in sum.by_status.iter_mut().zip(cell.by_status) {
                *own += others;
            }
            sum.durations.add(&cell.durations);
        }
        self.operations = merged.into_iter().collect();
    }

    /// All metrics, the busiest operations first. Services of one name in different namespaces have separate entries.
    pub fn report(&self) -> Vec<OperationMetrics> {
        self.rows().into_iter().map(|(.., row)| row).collect()
    }

    /// The answer of `/api/quorate/operations`: the [report](Self::report) as `operations`, and `warnings` if a limit
    /// was reached. An operation whose service has a namespace also has `namespace`, and one with a rate has `perSecond`.
    pub fn to_json(&self) -> serde_json::Value {
        let rows = self.rows().into_iter().map(|(namespace, per_second, row)| {
            let mut row = json!(row);
            if let Some(per_second) = per_second {
                row["perSecond"] = per_second.into();
            }
            if !namespace.is_empty() {
                row["namespace"] = namespace.into();
            }
            row
        });
        let mut json = json!({ "operations": rows.collect::<Vec<_>>() });
        let keys = self.operations.iter().map(|(key, _)| key);
        let limited = keys.filter(|key| key.operation == OTHER);
        let limited = BTreeSet::from_iter(limited.map(|key| key.service.as_str()));
        if !limited.is_empty() {
            json["warnings"] = json!([format!(
                "Some operations of {} are counted as {OTHER}, because there are too many distinct span names or they are too long. Move identifiers from span names into attributes.",
                listed(&limited)
            )]);
        }
        json
    }

    /// The report, with the namespace of each operation's service, and its rate.
    fn rows(&self) -> Vec<(&str, Option<f64>, OperationMetrics)> {
        let rows = self.operations.iter().map(|(key, cell)| {
            let metrics = OperationMetrics {
                service: key.service.clone(),
                operation: key.operation.clone(),
                kind: key.kind_name(),
                calls: Count::sum(&cell.by_status).rounded(),
                errors: cell.by_status[StatusCode::Error as usize].rounded(),
                p50_ms: cell.durations.quantile_ms(0.5),
                p95_ms: cell.durations.quantile_ms(0.95),
                p99_ms: cell.durations.quantile_ms(0.99),
            };
            (key.namespace.as_str(), cell.per_second, metrics)
        });
        let mut rows: Vec<_> = rows.collect();
        // The sort is stable, so operations that are equally busy stay in the order of their names.
        rows.sort_by_key(|(.., metrics)| std::cmp::Reverse(metrics.calls));
        rows
    }
}

impl Key<String> {
    fn kind_name(&self) -> &'static str {
        SpanKind::from_number(self.kind.into()).name()
    }

    fn labels(&self) -> String {
        let namespace = match self.namespace.as_str() {
            "" => String::new(),
            namespace => format!(",service_namespace=\"{}\"", Label(namespace)),
        };
        format!(
            "service=\"{}\",span_name=\"{}\",span_kind=\"SPAN_KIND_{}\"{namespace}",
            Label(&self.service),
            Label(&self.operation),
            self.kind_name().to_uppercase(),
        )
    }
}

impl State {
    fn cell(&mut self, key: Key<&str>) -> &mut Cell {
        let at = self.find(key).unwrap_or_else(|| self.admit(key));
        &mut self.operations[at].1
    }

    /// Adds an operation if its service has room for one, and otherwise finds the entry for the overflow.
    fn admit(&mut self, key: Key<&str>) -> usize {
        let service = self.hasher.hash_one((key.service, key.namespace));
        let own = self.services.get(&service).copied().unwrap_or(0);
        let (total, total_max) = (self.operations.len(), self.operations_max);
        if quota::admits(own, total, total_max) {
            self.services.insert(service, own + 1);
            return self.add(key);
        }
        let overflow = Key {
            operation: OTHER,
            ..key
        };
        if let Some(at) = self.find(overflow) {
            return at;
        }
        // A service that has operations always gets its overflow: at most six entries, one for each kind.
        if own > 0 || total < total_max.saturating_add(total_max / OVERFLOW_SHARE) {
            tracing::warn!(
                service = ?key.service,
                operations = own,
                "a service has too many span names for the span metrics; further ones are counted as (other)"
            );
            return self.add(overflow);
        }
        let rest = Key {
            service: OTHER,
            namespace: "",
            ..overflow
        };
        self.find(rest).unwrap_or_else(|| self.add(rest))
    }

    fn index_again(&mut self) {
        self.positions.clear();
        self.services.clear();
        for (at, (key, _)) in self.operations.iter().enumerate() {
            // A `String` has the hash of its `str`.
            self.positions.insert(self.hasher.hash_one(key), at);
            if key.operation != OTHER {
                let service = self.hasher.hash_one((&key.service, &key.namespace));
                *self.services.entry(service).or_default() += 1;
            }
        }
    }

    fn find(&self, key: Key<&str>) -> Option<usize> {
        self.positions.get(&self.hasher.hash_one(key)).copied()
    }

    fn add(&mut self, key: Key<&str>) -> usize {
        let at = self.operations.len();
        self.positions.insert(self.hasher.hash_one(key), at);
        let key = Key {
            service: key.service.to_owned(),
            namespace: key.namespace.to_owned(),
            operation: key.operation.to_owned(),
            kind: key.kind,
        };
        self.operations.push((key, Cell::default()));
        at
    }
}
