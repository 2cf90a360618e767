//! Tempo's search: the store finds candidates, and conditions that its indexes do not cover are checked on the spans.

use std::collections::{HashMap, HashSet};

use quorate_analysis::times;
use quorate_trace::TraceId;
use quorate_trace::wire::{Span, Value};
use quorate_trace_store::{Query, Summary};

use super::traceql::{
    Condition, Field, Filter, NestedSet, OfTrace, Operand, Operator, Selected, TraceQl,
};
use crate::error::Error;
use crate::load::load_spans;
use crate::parameters::{Parameters, scaled_ns};
use crate::search;
use crate::source::{Limits, Source};
use crate::tempopb::any_value::Value as Any;
use crate::tempopb::{
    self, AnyValue, KeyValue, SearchMetrics, SearchResponse, ServiceStats, SpanSet,
    TraceSearchMetadata,
};

/// Tempo's own.
const LIMIT: usize = 20;
const SPANS_PER_SET: usize = 3;
const SPANS_PER_SET_MAX: usize = 100;
const SECOND_NS: u64 = 1_000_000_000;
/// Operations and services that are offered.
const VALUES_MAX: usize = 1_000;
/// Tempo's placeholder for a trace without a root.
const NO_ROOT: &str = "<root span not yet received>";

/// A search that was asked for.
pub(super) struct Wanted {
    query: TraceQl,
    /// The queries to the store: each matching trace is found by one of them.
    candidates: Vec<Query>,
    limit: usize,
    spans_per_set: usize,
}

impl Wanted {
    pub(super) fn read(parameters: &Parameters, most: usize) -> Result<Self, Error> {
        let mut query = parameters.read("q", TraceQl::parse)?.unwrap_or_default();
        if query.metric.is_some() {
            return Err(Error::Parameter {
                name: "q",
                reason: "metrics are answered by /api/metrics/query_range".to_owned(),
            });
        }
        for text in parameters.all("tags") {
            let conditions = logfmt(text).map_err(|reason| Error::Parameter {
                name: "tags",
                reason,
            })?;
            let tags = Filter::All(conditions.into_iter().map(Filter::Is).collect());
            query.filter = query.filter.and(tags);
        }
        let seconds = |text: &str| scaled_ns(text, SECOND_NS);
        let of_trace = Query {
            min_duration_ns: parameters.duration("minDuration")?,
            max_duration_ns: parameters.duration("maxDuration")?,
            start_ns: parameters.read("start", seconds)?,
            end_ns: parameters.read("end", seconds)?,
            ..Query::default()
        };
        let alternatives = query.filter.alternatives();
        let narrowed = |conditions: &Vec<&Condition>| narrowed(&of_trace, conditions);
        let candidates = alternatives.iter().map(narrowed).collect();
        let spans_per_set = parameters.number("spss")?.unwrap_or(SPANS_PER_SET);
        Ok(Wanted {
            query,
            candidates,
            limit: parameters.limit(LIMIT, most)?,
            spans_per_set: spans_per_set.clamp(1, SPANS_PER_SET_MAX),
        })
    }
}

/// The query with what conditions on one span say of its trace, so that the store finds fewer candidates.
pub(super) fn narrowed(query: &Query, conditions: &[&Condition]) -> Query {
    let mut query = query.clone();
    for Condition {
        field,
        operator,
        operand,
    } in conditions
    {
        let (equal, more) = (
            *operator == Operator::Equal,
            matches!(operator, Operator::Greater | Operator::AtLeast),
        );
        match (field, operand) {
            (
                Field::Resource(key) | Field::Either(key),
                Operand::Text(service) | Operand::AnyText(service),
            ) if equal && key == "service.name" => {
                query.service.get_or_insert_with(|| service.clone());
            }
            (
                Field::Resource(key) | Field::Span(key) | Field::Either(key) | Field::Event(key),
                Operand::Text(text) | Operand::AnyText(text),
            ) if equal => {
                query.tags.push((key.clone(), text.clone()));
            }
            (Field::Status, Operand::Text(status) | Operand::AnyText(status))
                if equal && status == "error" =>
            {
                query.has_error = Some(true);
            }
            // No span takes longer than its trace.
            (Field::Duration | Field::TraceDuration, Operand::Duration(least)) if more => {
                let before = query.min_duration_ns.unwrap_or(0);
                query.min_duration_ns = Some(before.max(*least));
            }
            _ => {}
        }
    }
    // The store knows operations by their services.
    let name = conditions.iter().find_map(|condition| match condition {
        Condition {
            field: Field::Name,
            operator: Operator::Equal,
            operand: Operand::Text(name),
        } => Some(name.clone()),
        _ => None,
    });
    query.operation = name.filter(|_| query.service.is_some());
    query
}

/// Tags as `key=value key="value in quotes"`: conditions for one span or its resource.
fn logfmt(text: &str) -> Result<Vec<Condition>, String> {
    let mut conditions = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (key, after) = rest
            .split_once('=')
            .ok_or_else(|| format!("'{rest}' is not of the form key=value"))?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted
                .split_once('"')
                .ok_or_else(|| format!("the value of '{key}' has no closing quote"))?,
            None => after.split_once(char::is_whitespace).unwrap_or((after, "")),
        };
        conditions.push(Condition::of_tag(key.trim(), value));
        rest = after.trim_start();
    }
    Ok(conditions)
}

/// The answer to a search: the newest hits.
pub(super) fn answer(
    source: &dyn Source,
    limits: &Limits,
    wanted: &Wanted,
) -> Result<SearchResponse, Error> {
    let mut finder = Finder {
        source,
        limits,
        wanted,
        read: HashMap::new(),
        bytes: 0,
    };
    let mut partial = false;
    for candidates in &wanted.candidates {
        partial |= !finder.find(candidates)?;
    }
    // Tempo has no word for "there may be more" but work that is left to do.
    let metrics = SearchMetrics {
        inspected_traces: finder.read.len() as u32,
        inspected_bytes: finder.bytes as u64,
        completed_jobs: 1,
        total_jobs: if partial { 2 } else { 1 },
    };
    let mut traces: Vec<_> = finder.read.into_values().flatten().collect();
    traces.sort_by(|one, other| {
        let key = |hit: &TraceSearchMetadata| (hit.start_time_unix_nano, hit.trace_id.clone());
        key(other).cmp(&key(one))
    });
    traces.truncate(wanted.limit);
    Ok(SearchResponse {
        traces,
        metrics: Some(metrics),
    })
}

/// Looks for hits among candidates.
struct Finder<'a> {
    source: &'a dyn Source,
    limits: &'a Limits,
    wanted: &'a Wanted,
    /// Every trace that was read, with what was found in it.
    read: HashMap<TraceId, Option<TraceSearchMetadata>>,
    bytes: usize,
}

impl Finder<'_> {
    /// Reads candidates, newest first and more in each round, until there are enough hits, no more candidates,
    /// or [`Limits::traces_read`] traces were read. Whether these are the newest hits.
    fn find(&mut self, candidates: &Query) -> Result<bool, Error> {
        let mut query = candidates.clone();
        query.limit = self.wanted.limit;
        let (mut seen, mut hits) = (HashSet::new(), 0);
        let mut complete = true;
        loop {
            let found = search::traces(self.source, &query)?;
            complete &= found.complete;
            let before = seen.len();
            for summary in &found.summaries {
                if hits < self.wanted.limit && seen.insert(summary.trace_id) {
                    hits += usize::from(self.is_hit(summary)?);
                }
            }
            if hits >= self.wanted.limit || found.summaries.len() < query.limit {
                return Ok(complete);
            }
            if seen.len() == before || self.read.len() >= self.limits.traces_read {
                return Ok(false);
            }
            // Those that begin no later than the oldest so far; this one is found again and passed over.
            query.end_ns = found.summaries.last().map(|oldest| oldest.start_ns);
            query.limit = (query.limit * 2).min(self.limits.traces);
        }
    }

    fn is_hit(&mut self, summary: &Summary) -> Result<bool, Error> {
        if let Some(known) = self.read.get(&summary.trace_id) {
            return Ok(known.is_some());
        }
        let hit = self.hit(summary)?;
        let is_hit = hit.is_some();
        self.read.insert(summary.trace_id, hit);
        Ok(is_hit)
    }

    fn hit(&mut self, summary: &Summary) -> Result<Option<TraceSearchMetadata>, Error> {
        // Expired since it was found, perhaps.
        let loaded = match load_spans(self.source, self.limits, summary.trace_id) {
            Ok(loaded) => loaded,
            Err(Error::NotFound) => return Ok(None),
            Err(error) => return Err(error),
        };
        self.bytes += loaded.size();
        let spans = loaded.spans();
        let query = &self.wanted.query;
        let nested_set = match query.needs_nested_set() {
            true => NestedSet::new(spans.iter().copied()),
            false => NestedSet::default(),
        };
        let of_trace = OfTrace::new(summary, &nested_set);
        let holds = |span: &&Span<'_>| query.filter.holds(span, &of_trace);
        let matched = spans.iter().filter(holds).count();
        let shown = spans.iter().filter(holds).take(self.wanted.spans_per_set);
        let set = SpanSet {
            spans: shown
                .map(|span| found_span(span, &of_trace, &query.select))
                .collect(),
            matched: matched as u32,
        };
        Ok((matched > 0).then(|| found_trace(summary, set)))
    }
}

fn found_span(span: &Span<'_>, of_trace: &OfTrace<'_>, select: &[Selected]) -> tempopb::Span {
    let attribute = |name: &str, value: &Value<'_>| KeyValue {
        key: name.to_owned(),
        value: Some(any_value(value)),
    };
    let mut attributes = vec![attribute("service.name", &Value::String(span.service))];
    for Selected { name, field } in select.iter().filter(|s| s.name != "service.name") {
        field.any(span, of_trace, &mut |value| {
            attributes.push(attribute(name, &value));
            true
        });
    }
    tempopb::Span {
        span_id: span.span_id.to_string(),
        name: span.name.to_owned(),
        start_time_unix_nano: times::begin(span),
        duration_nanos: span.duration(),
        attributes,
    }
}

/// A value as it is in an answer; lists and maps are texts.
pub(super) fn any_value(value: &Value<'_>) -> AnyValue {
    let value = match value {
        Value::Bool(value) => Any::BoolValue(*value),
        Value::Int(value) => Any::IntValue(*value),
        Value::Double(value) => Any::DoubleValue(*value),
        other => Any::StringValue(other.to_text().unwrap_or_default().into_owned()),
    };
    AnyValue { value: Some(value) }
}

fn found_trace(summary: &Summary, set: SpanSet) -> TraceSearchMetadata {
    let services = summary.services.iter().map(|service| {
        let stats = ServiceStats {
            span_count: service.spans,
            error_count: service.errors,
        };
        (service.service.clone(), stats)
    });
    let root = match summary.root_service.as_str() {
        "" => NO_ROOT,
        service => service,
    };
    TraceSearchMetadata {
        trace_id: summary.trace_id.to_string(),
        root_service_name: root.to_owned(),
        root_trace_name: summary.root_name.clone(),
        start_time_unix_nano: summary.start_ns,
        duration_ms: u32::try_from(summary.duration_ns / 1_000_000).unwrap_or(u32::MAX),
        span_set: Some(set.clone()),
        span_sets: vec![set],
        service_stats: services.collect(),
    }
}

/// Values that a field has had, with their type in TraceQL.
pub(super) fn values(
    source: &dyn Source,
    field: &Field,
) -> Result<Vec<(&'static str, String)>, Error> {
    let fixed = |values: &[&str]| {
        let values = values.iter().map(|value| ("keyword", (*value).to_owned()));
        values.collect()
    };
    let texts = |values: Vec<String>| {
        let values = values.into_iter().take(VALUES_MAX);
        values.map(|value| ("string", value)).collect()
    };
    Ok(match field {
        Field::Status => fixed(&["error", "ok", "unset"]),
        Field::Kind => fixed(&[
            "client",
            "consumer",
            "internal",
            "producer",
            "server",
            "unspecified",
        ]),
        Field::RootService => texts(search::services(source)),
        Field::Resource(key) | Field::Either(key) if key == "service.name" => {
            texts(search::services(source))
        }
        Field::Name | Field::RootName => {
            let services = source.store().services();
            let operations = services
                .iter()
                .flat_map(|service| source.store().operations(service, None));
            let mut names: Vec<_> = operations.map(|(name, _)| name).collect();
            names.sort();
            names.dedup();
            texts(names)
        }
        Field::Resource(key) | Field::Span(key) | Field::Either(key) | Field::Event(key) => {
            texts(source.store().tag_values(key)?)
        }
        _ => Vec::new(),
    })
}
