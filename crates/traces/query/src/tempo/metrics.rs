//! Tempo's metrics queries.
//!
//! The parameters are `q` (or `query`), `start`, `end`, `since` and `maxSeries`. A range query also has `step` and
//! `exemplars`. An instant query has one value for the whole time range. A partial count is an error unless the query has
//! `allowPartial`, which is not a parameter of Tempo.

use super::{SECOND_NS, key_values, range_ns, search_metrics, status};
use crate::engine::{Answer, Intervals, MetricsRequest, Report, TimeSeries};
use crate::error::Error;
use crate::parameters::{Parameters, duration_ns, now_ns};
use crate::source::{Limits, Source};
use crate::tempopb::{
    self, Exemplar, InstantSeries, QueryInstantResponse, QueryRangeResponse, Sample,
};
use crate::traceql::Label;
use crate::warnings::{self, SHORTENED_COMPARISON, SHORTENED_SERIES};

const MILLISECOND_NS: u64 = 1_000_000;
/// The length of the time range if it has no start.
const HOUR_NS: u64 = 3_600 * SECOND_NS;
/// The approximate number of samples in a series if there is no `step`.
const SAMPLES: u64 = 240;
/// Tempo's default number of exemplars.
const EXEMPLARS: usize = 100;
/// The maximum numbers of series and of samples in an answer.
const SERIES_MAX: usize = 10_000;
const SAMPLES_MAX: usize = 1_000_000;

pub(super) fn range(
    source: &dyn Source,
    _: &Limits,
    parameters: &Parameters,
) -> Result<Answer<QueryRangeResponse>, Error> {
    let (is_instant, now_ns) = (parameters.flag("instant")?, now_ns());
    let whole = whole(parameters)?;
    let steps = match is_instant {
        true => None,
        false => steps(parameters, whole, now_ns)?,
    };
    let intervals = steps.unwrap_or(whole);
    let exemplars = parameters.number("exemplars")?.filter(|count| *count > 0);
    let request = request(parameters, intervals, exemplars.unwrap_or(EXEMPLARS))?;
    let Answer {
        mut value,
        mut report,
    } = request.run(source)?;
    refuse_partial(parameters, &report)?;
    if steps.is_some() && intervals.end_ns(0) > now_ns {
        value.clear();
        report.warn(
            "No step in the time range is over yet. Choose a shorter step or an earlier start.",
        );
    }
    let series = value
        .into_iter()
        .map(|one| time_series(one, intervals, now_ns));
    let value = QueryRangeResponse {
        series: series.collect(),
        metrics: Some(search_metrics(&report)),
        status: status(&report.warnings),
        message: report.message(),
    };
    Ok(Answer { value, report })
}

pub(super) fn instant(
    source: &dyn Source,
    _: &Limits,
    parameters: &Parameters,
) -> Result<Answer<QueryInstantResponse>, Error> {
    let Answer { value, report } = request(parameters, whole(parameters)?, 0)?.run(source)?;
    refuse_partial(parameters, &report)?;
    let series = value.into_iter().map(|one| InstantSeries {
        labels: key_values(one.labels),
        value: one.values[0],
    });
    let value = QueryInstantResponse {
        series: series.collect(),
        metrics: Some(search_metrics(&report)),
        status: status(&report.warnings),
        message: report.message(),
    };
    Ok(Answer { value, report })
}

fn refuse_partial(parameters: &Parameters, report: &Report) -> Result<(), Error> {
    if parameters.flag("allowPartial")? {
        return Ok(());
    }
    let harmless: &[&str] = match parameters.number::<usize>("maxSeries")? {
        Some(1..) => &[SHORTENED_COMPARISON, SHORTENED_SERIES],
        _ => &[SHORTENED_COMPARISON],
    };
    warnings::refuse(&report.warnings, harmless)
}

fn request(
    parameters: &Parameters,
    intervals: Intervals,
    exemplars: usize,
) -> Result<MetricsRequest, Error> {
    parameters.refuse(&[("mode", "all")])?;
    let traceql = parameters.get("q").or_else(|| parameters.get("query"));
    let most = SERIES_MAX.min(SAMPLES_MAX / intervals.count);
    let asked = parameters.number::<usize>("maxSeries")?;
    Ok(MetricsRequest {
        traceql: traceql.ok_or(Error::Missing("q"))?.to_owned(),
        intervals,
        exemplars,
        series_max: asked.filter(|count| *count > 0).unwrap_or(most).min(most),
    })
}

/// The time range as one interval. By default it is the last hour.
fn whole(parameters: &Parameters) -> Result<Intervals, Error> {
    let (start_ns, end_ns) = range_ns(parameters)?.into_inner();
    let end_ns = if end_ns == u64::MAX { now_ns() } else { end_ns };
    let start_ns = match parameters.get("start").or_else(|| parameters.get("since")) {
        Some(_) => start_ns,
        None => end_ns.saturating_sub(HOUR_NS),
    };
    if end_ns <= start_ns {
        let reason = "the time range must be longer than zero".to_owned();
        return Err(Error::Parameter {
            name: "end",
            reason,
        });
    }
    Ok(Intervals {
        start_ns,
        step_ns: end_ns - start_ns,
        count: 1,
    })
}

/// The steps that overlap the time range and are over, but at least one. A step that is not over would look like a drop in traffic.
///
/// Returns `None` if the step is as long as the range. Traces Drilldown asks for one value of exactly that range in this way.
fn steps(
    parameters: &Parameters,
    whole: Intervals,
    now_ns: u64,
) -> Result<Option<Intervals>, Error> {
    let step = |text: &str| match text.parse::<f64>() {
        Ok(seconds) => Ok((seconds * SECOND_NS as f64) as u64),
        Err(_) => duration_ns(text),
    };
    let default = (whole.step_ns / SAMPLES).max(1).next_multiple_of(SECOND_NS);
    let asked = parameters.read("step", step)?;
    let step_ns = asked.unwrap_or(default);
    let name = "step";
    if step_ns < MILLISECOND_NS {
        let reason = "the step must be at least one millisecond".to_owned();
        return Err(Error::Parameter { name, reason });
    }
    // A client may round the step to seconds, and the start and the end separately.
    let rounding_ns = SECOND_NS.min(step_ns / 8);
    if asked.is_some() && step_ns.abs_diff(whole.step_ns) <= rounding_ns {
        return Ok(None);
    }
    // Steps begin at the same times whatever the range, so that panels can be compared.
    let start_ns = whole.start_ns / step_ns * step_ns;
    let count = (whole.end_ns(0) - start_ns).div_ceil(step_ns);
    let count = count.min(now_ns.saturating_sub(start_ns) / step_ns).max(1);
    if count > Intervals::COUNT_MAX as u64 {
        let reason = format!("{count} steps are more than {}", Intervals::COUNT_MAX);
        return Err(Error::Parameter { name, reason });
    }
    Ok(Some(Intervals {
        start_ns,
        step_ns,
        count: count as usize,
    }))
}

fn time_series(series: TimeSeries, intervals: Intervals, now_ns: u64) -> tempopb::TimeSeries {
    let milliseconds = |time_ns: u64| (time_ns / MILLISECOND_NS).cast_signed();
    let values = series.values.iter().enumerate();
    let samples = values.filter(|(_, value)| value.is_finite());
    let samples = samples.map(|(interval, value)| Sample {
        timestamp_ms: milliseconds(intervals.end_ns(interval).min(now_ns)),
        value: *value,
    });
    let exemplars = series.exemplars.iter().map(|exemplar| {
        let id = Label::Text(exemplar.trace.to_string());
        Exemplar {
            labels: key_values(vec![("trace:id".to_owned(), id)]),
            value: series.value_of(exemplar),
            timestamp_ms: milliseconds(exemplar.start_ns),
        }
    });
    tempopb::TimeSeries {
        samples: samples.collect(),
        exemplars: exemplars.collect(),
        labels: key_values(series.labels),
    }
}
