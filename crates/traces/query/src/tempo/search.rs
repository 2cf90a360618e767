//! Tempo's search.
//!
//! The parameters are `q` (TraceQL), `tags` (`key=value` pairs in logfmt), `minDuration` and `maxDuration` of the trace,
//! `start`, `end`, `since`, `limit`, and `spss` (the spans to list for each span set).

use super::{key_values, range_ns, search_metrics};
use crate::engine::{Answer, Hit, HitSet, Search, Times};
use crate::error::Error;
use crate::parameters::Parameters;
use crate::source::{Limits, Source};
use crate::tempopb::{SearchResponse, ServiceStats, Span, SpanSet, TraceSearchMetadata};
use crate::traceql::{Field, unquote};

/// Tempo's defaults.
const LIMIT: usize = 20;
const SPANS_PER_SET: usize = 3;
/// Tempo's placeholder for a trace without a root.
const NO_ROOT: &str = "<root span not yet received>";

pub(super) fn answer(
    source: &dyn Source,
    limits: &Limits,
    parameters: &Parameters,
) -> Result<Answer<SearchResponse>, Error> {
    let mut fields = Vec::new();
    for text in parameters.all("tags") {
        let name = "tags";
        fields.extend(logfmt(text).map_err(|reason| Error::Parameter { name, reason })?);
    }
    let range = range_ns(parameters)?;
    let search = Search {
        traceql: parameters.get("q").map(str::to_owned),
        fields,
        start_ns: Some(*range.start()),
        end_ns: Some(*range.end()),
        min_duration_ns: parameters.duration("minDuration")?,
        max_duration_ns: parameters.duration("maxDuration")?,
        times: Times::Overlap,
        limit: parameters.limit(LIMIT)?,
        spans_per_set: match parameters.number("spss")? {
            Some(0) => usize::MAX,
            asked => asked.unwrap_or(SPANS_PER_SET),
        },
        ..Search::default()
    };
    let Answer { value, report } = search.run(source, limits)?;
    crate::warnings::refuse(&report.warnings, &crate::warnings::SHORTENED_SEARCH)?;
    let value = SearchResponse {
        traces: value.into_iter().map(trace).collect(),
        metrics: Some(search_metrics(&report)),
    };
    Ok(Answer { value, report })
}

/// Parses `key=value key="value in quotes"`. A value in quotes has the escape sequences of TraceQL.
fn logfmt(text: &str) -> Result<Vec<(Field, String)>, String> {
    let mut fields = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = rest
            .split_once('=')
            .ok_or_else(|| format!("'{rest}' is not of the form key=value"))?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => {
                unquote(quoted).map_err(|error| format!("the value of '{key}': {error}"))?
            }
            None => {
                let (value, after) = after.split_once(char::is_whitespace).unwrap_or((after, ""));
                (value.to_owned(), after)
            }
        };
        fields.push((tag(key.trim()), value));
        rest = after.trim_start();
    }
    Ok(fields)
}

/// A tag means what it does in Jaeger's search, except for the keys that Tempo defines.
pub(super) fn tag(key: &str) -> Field {
    match key {
        "service.name" => Field::service(),
        "root.name" => Field::RootName,
        "root.service.name" => Field::RootService,
        "status.code" | "status" => Field::Status,
        "name" => Field::Name,
        other => Field::Tag(other.to_owned()),
    }
}

fn trace(Hit { summary, sets }: Hit) -> TraceSearchMetadata {
    let services = summary.services.into_iter().map(|service| {
        let stats = ServiceStats {
            span_count: service.spans,
            error_count: service.errors,
        };
        (service.service, stats)
    });
    let span_sets: Vec<_> = sets.into_iter().map(span_set).collect();
    TraceSearchMetadata {
        trace_id: summary.trace_id.to_string(),
        root_service_name: match summary.root_service.is_empty() {
            true => NO_ROOT.to_owned(),
            false => summary.root_service,
        },
        root_trace_name: summary.root_name,
        start_time_unix_nano: summary.start_ns,
        duration_ms: u32::try_from(summary.duration_ns / 1_000_000).unwrap_or(u32::MAX),
        span_set: span_sets.first().cloned(),
        span_sets,
        service_stats: services.collect(),
    }
}

fn span_set(set: HitSet) -> SpanSet {
    let spans = set.spans.into_iter().map(|span| Span {
        span_id: span.span_id.to_string(),
        name: span.name,
        start_time_unix_nano: span.start_ns,
        duration_nanos: span.duration_ns,
        attributes: key_values(span.attributes),
    });
    SpanSet {
        spans: spans.collect(),
        matched: set.matched,
        attributes: key_values(set.attributes),
    }
}
