//! TraceQL metrics: how many spans there are over time, counted on the spans themselves.
//!
//! An answer is exact or refused: where more traces match than one query may read, a shorter time range has to be
//! chosen.

use std::collections::{BTreeMap, HashSet};

use quorate_analysis::times;
use quorate_trace::wire::Span;
use quorate_trace_store::{Query, Summary};
use serde_json::{Value as Json, json};

use super::search::{any_value, narrowed};
use super::traceql::{Metric, NestedSet, OfTrace, TraceQl};
use crate::error::Error;
use crate::load::scan;
use crate::parameters::{Parameters, duration_ns, now_ns, scaled_ns, time_ns};
use crate::source::{Limits, Source};

const SECOND_NS: u64 = 1_000_000_000;
/// Samples of a series without a `step`, about.
const SAMPLES: u64 = 240;
/// Samples of a series at most.
const SAMPLES_MAX: u64 = 11_000;
/// Series of an answer at most.
const SERIES_MAX: usize = 1_000;

/// Metrics that were asked for.
pub(super) struct Wanted {
    query: TraceQl,
    metric: Metric,
    times: Times,
}

/// Intervals of equal length, each with its end and without its begin. In nanoseconds.
#[derive(Clone, Copy, Debug)]
struct Times {
    start: u64,
    step: u64,
    count: u64,
}

impl Wanted {
    pub(super) fn read(parameters: &Parameters) -> Result<Self, Error> {
        let name = if parameters.get("q").is_some() {
            "q"
        } else {
            "query"
        };
        let mut query = parameters
            .read(name, TraceQl::parse)?
            .ok_or(Error::Missing("q"))?;
        let metric = query.metric.take().ok_or_else(|| Error::Parameter {
            name: "q",
            reason: "rate() or count_over_time() is missing".to_owned(),
        })?;
        Ok(Wanted {
            query,
            metric,
            times: Times::read(parameters)?,
        })
    }
}

impl Times {
    fn read(parameters: &Parameters) -> Result<Self, Error> {
        let time = |text: &str| match text.len() {
            // Up to the year 2286 these are seconds.
            ..=10 => scaled_ns(text, SECOND_NS),
            _ => time_ns(text),
        };
        let end = parameters.read("end", time)?.unwrap_or_else(now_ns);
        let start = parameters.read("start", time)?;
        let start = start.unwrap_or_else(|| end.saturating_sub(3_600 * SECOND_NS));
        let length = end.saturating_sub(start);
        let step = |text: &str| match text.parse::<f64>() {
            Ok(seconds) => Ok((seconds * SECOND_NS as f64) as u64),
            Err(_) => duration_ns(text),
        };
        let step = parameters.read("step", step)?;
        let step = step.unwrap_or((length / SAMPLES).next_multiple_of(SECOND_NS));
        let invalid = |reason| {
            Err(Error::Parameter {
                name: "step",
                reason,
            })
        };
        if step == 0 || length == 0 {
            return invalid("the time range and the step must be greater than zero".to_owned());
        }
        // Steps begin at the same times whatever the range, so that panels can be compared.
        let start = start / step * step;
        let count = end.saturating_sub(start).div_ceil(step);
        if count > SAMPLES_MAX {
            return invalid(format!("{count} steps are more than {SAMPLES_MAX}"));
        }
        Ok(Times { start, step, count })
    }

    fn end(&self) -> u64 {
        self.start
            .saturating_add(self.step.saturating_mul(self.count))
    }

    /// The number of the interval that a time is in.
    fn interval(&self, time: u64) -> Option<usize> {
        let after = time.checked_sub(self.start)?.checked_sub(1)?;
        let number = after / self.step;
        (number < self.count).then_some(number as usize)
    }
}

/// The answer: a series for each combination of values that spans are grouped by.
pub(super) fn answer(
    source: &dyn Source,
    limits: &Limits,
    wanted: &Wanted,
) -> Result<String, Error> {
    let mut counts = Counts {
        wanted,
        series: BTreeMap::new(),
    };
    let mut read = HashSet::new();
    let times = &wanted.times;
    for conditions in wanted.query.filter.alternatives() {
        let within = Query {
            start_ns: Some(times.start + 1),
            end_ns: Some(times.end()),
            limit: limits.traces_read.min(Query::LIMIT_MAX),
            ..Query::default()
        };
        let query = Query {
            // The store may compare the duration of the trace, and here that of a span is meant.
            min_duration_ns: None,
            // Summaries lack some of many operations.
            operation: None,
            ..narrowed(&within, &conditions)
        };
        let found = source.store().search_spans(&query)?;
        if !found.complete || found.summaries.len() >= query.limit {
            return Err(Error::Parameter {
                name: "start",
                reason: format!(
                    "more than {} traces may match; choose a shorter time range",
                    query.limit
                ),
            });
        }
        for summary in &found.summaries {
            if read.insert(summary.trace_id) {
                counts.add_trace(source, summary)?;
            }
        }
    }
    let series = counts.series.values().map(|one| one.json(wanted));
    let series: Vec<_> = series.collect();
    let metrics = json!({ "inspectedTraces": read.len() });
    Ok(json!({ "series": series, "metrics": metrics }).to_string())
}

struct Counts<'a> {
    wanted: &'a Wanted,
    /// By their labels as text.
    series: BTreeMap<String, Series>,
}

struct Series {
    labels: Vec<Json>,
    /// Spans in each interval.
    counts: Vec<u64>,
}

impl Counts<'_> {
    fn add_trace(&mut self, source: &dyn Source, summary: &Summary) -> Result<(), Error> {
        // Expired since it was found, perhaps.
        let Some(stored) = source.store().get(summary.trace_id)? else {
            return Ok(());
        };
        let batch = scan(stored.spans)?;
        let query = &self.wanted.query;
        let nested_set = match query.needs_nested_set() {
            true => NestedSet::new(batch.spans()),
            false => NestedSet::default(),
        };
        let of_trace = OfTrace::new(summary, &nested_set);
        for span in batch.spans() {
            if let Some(interval) = self.wanted.times.interval(times::begin(&span))
                && query.filter.holds(&span, &of_trace)
            {
                self.add_span(&span, &of_trace, interval)?;
            }
        }
        Ok(())
    }

    fn add_span(
        &mut self,
        span: &Span<'_>,
        of_trace: &OfTrace<'_>,
        interval: usize,
    ) -> Result<(), Error> {
        let labels = self.wanted.metric.by.iter().map(|selected| {
            let mut label = json!({ "stringValue": "nil" });
            selected.field.any(span, of_trace, &mut |value| {
                label = json!(any_value(&value));
                true
            });
            json!({ "key": selected.name, "value": label })
        });
        let labels: Vec<_> = labels.collect();
        let key = Json::from(labels.clone()).to_string();
        if self.series.len() >= SERIES_MAX && !self.series.contains_key(&key) {
            return Err(Error::Parameter {
                name: "q",
                reason: format!("there are more than {SERIES_MAX} combinations of values in by()"),
            });
        }
        let count = self.wanted.times.count as usize;
        let series = self.series.entry(key).or_insert_with(|| Series {
            labels,
            counts: vec![0; count],
        });
        series.counts[interval] += 1;
        Ok(())
    }
}

impl Series {
    fn json(&self, wanted: &Wanted) -> Json {
        let Times { start, step, .. } = wanted.times;
        let unit = match wanted.metric.is_rate {
            true => step as f64 / SECOND_NS as f64,
            false => 1.0,
        };
        let name = if wanted.metric.is_rate {
            "rate"
        } else {
            "count_over_time"
        };
        let name = json!([{ "key": "__name__", "value": { "stringValue": name } }]);
        let samples = (1u64..).zip(&self.counts).map(|(number, count)| {
            let end_ms = start.saturating_add(number.saturating_mul(step)) / 1_000_000;
            json!({ "timestampMs": end_ms.to_string(), "value": *count as f64 / unit })
        });
        json!({
            "labels": if self.labels.is_empty() { name } else { Json::from(self.labels.clone()) },
            "samples": samples.collect::<Vec<_>>(),
        })
    }
}
