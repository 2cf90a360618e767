//! TraceQL metrics, in two steps.
//!
//! Each node [observes](observe) its spans and fills one [`Table`] for each aggregation of the query. Tables hold only
//! counts, sums and extremes, so they can be merged. The node that was asked then [finishes](finish) the merged tables:
//! it computes rates, averages and quantiles, and applies the operators that follow.

mod cache;
mod finish;
mod observe;
mod reuse;
mod table;

use serde::{Deserialize, Serialize};

pub use cache::MetricsCache;
pub(crate) use finish::TimeSeries;
pub(super) use table::Table;

use super::partial::Data;
use super::scan::Node;
use super::{Answer, EngineError, Kind, Share, ask};
use crate::error::Error;
use crate::parameters::now_ns;
use crate::source::Source;
use crate::traceql::{self, Body, Hints, Metrics};

/// The memory for the tables of one query on one node, if the query's allowance is no less.
const TABLE_BYTES_MAX: usize = 64 << 20;
/// The memory of a sample while the response is written: as a number, as a message and as JSON.
const SAMPLE_BYTES: usize = 96;
/// The maximum number of exemplars in an answer.
const EXEMPLARS_MAX: usize = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MetricsRequest {
    pub(crate) traceql: String,
    pub(crate) intervals: Intervals,
    /// The maximum number of exemplars, unless the query has a hint.
    pub(crate) exemplars: usize,
    /// The maximum number of series in the answer.
    pub(crate) series_max: usize,
}

/// Consecutive intervals of equal length. Each includes its end but not its start, as in Tempo.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Intervals {
    pub(crate) start_ns: u64,
    pub(crate) step_ns: u64,
    pub(crate) count: usize,
}

impl Intervals {
    /// The maximum number of intervals. It is that of Prometheus.
    pub(crate) const COUNT_MAX: usize = 11_000;

    /// The end of an interval, which is the time of its sample.
    pub(crate) fn end_ns(&self, interval: usize) -> u64 {
        let length = self.step_ns.saturating_mul(interval as u64 + 1);
        self.start_ns.saturating_add(length)
    }

    /// Shortens a single interval that is not over, so that a rate is divided by the time that has passed.
    fn elapsed(self, now_ns: u64) -> Intervals {
        let step_ns = match (self.count, now_ns.saturating_sub(self.start_ns)) {
            (1, elapsed_ns @ 1..) => self.step_ns.min(elapsed_ns),
            _ => self.step_ns,
        };
        Intervals { step_ns, ..self }
    }

    /// The interval that contains a time.
    fn at(&self, time_ns: u64) -> Option<usize> {
        let after = time_ns.checked_sub(self.start_ns)?.checked_sub(1)?;
        let interval = after.checked_div(self.step_ns)?;
        (interval < self.count as u64).then_some(interval as usize)
    }
}

impl MetricsRequest {
    pub(crate) fn run(self, source: &dyn Source) -> Result<Answer<Vec<TimeSeries>>, Error> {
        let (metrics, hints) = self.parse()?;
        let partial = ask(source, Kind::Metrics(self.clone()))?;
        let tables = match partial.data {
            Data::Tables(tables) => tables,
            _ => Vec::new(),
        };
        let mut report = partial.report;
        let intervals = self.intervals.elapsed(now_ns());
        let mut value = finish::series(&metrics, &mut tables.into_iter(), intervals);
        let (memory, series_bytes) = (source.query_memory(), intervals.count * SAMPLE_BYTES);
        let series_max = self.series_max.min(memory.large_bytes() / series_bytes);
        if value.len() > series_max {
            report.warn(format!(
                "The result has {} series; only the {series_max} with the largest values are returned.",
                value.len()
            ));
            finish::keep_largest(&mut value, series_max);
        }
        memory.claim(value.len() * series_bytes, source.time_limit() / 4)?;
        finish::limit_exemplars(&mut value, self.exemplars(hints));
        Ok(Answer { value, report })
    }

    fn parse(&self) -> Result<(Metrics, Hints), EngineError> {
        let query = traceql::parse(&self.traceql).map_err(EngineError::Query)?;
        match query.body {
            Body::Metrics(metrics) => Ok((metrics, query.hints)),
            Body::Search(_) => Err(EngineError::Query(
                "a metrics function such as rate() is missing".to_owned(),
            )),
        }
    }

    fn exemplars(&self, hints: Hints) -> usize {
        match self.exemplars {
            0 => 0,
            asked => hints.exemplars.unwrap_or(asked).min(EXEMPLARS_MAX),
        }
    }

    pub(super) fn evaluate(&self, node: &mut Node<'_>) -> Result<Vec<Table>, EngineError> {
        if !(1..=Intervals::COUNT_MAX).contains(&self.intervals.count) {
            let reason = "the number of steps is out of range";
            return Err(EngineError::Format(reason.to_owned()));
        }
        let (metrics, hints) = self.parse()?;
        let aggregations = metrics.aggregations();
        let max_bytes =
            node.allowance.result_bytes.min(TABLE_BYTES_MAX) / aggregations.len().max(1);
        let tables = aggregations
            .into_iter()
            .enumerate()
            .map(|(at, aggregation)| {
                let (function, exemplars) = (&aggregation.function, self.exemplars(hints));
                let builder = table::Builder::new(function, self.intervals, exemplars, max_bytes);
                if node.report.needs_memory() {
                    return Ok(builder.build());
                }
                let Share {
                    stored,
                    stored_name,
                    ..
                } = node.share;
                let query = (stored.is_none() || stored_name.is_some()).then(|| cache::Query {
                    traceql: self.traceql.clone(),
                    aggregation: at,
                    share: stored_name.map(<[u8]>::to_vec),
                    has_exemplars: builder.has_exemplars(),
                });
                observe::table(node, aggregation, hints, builder, query)
            });
        tables.collect()
    }
}
