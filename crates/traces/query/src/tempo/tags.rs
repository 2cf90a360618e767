//! Tempo's lists of tag names and tag values.
//!
//! The parameters are `q` (TraceQL, which may be unfinished), `start`, `end`, `since`, `limit` and `maxStaleValues`. Lists
//! of names also have `scope`.
//!
//! Without `q`, a list may include entries of traces that were stored shortly before or after the time range.
//! `search/tags` without any parameter lists only the scopes `resource` and `span`; `scope=none` lists all.

use std::collections::BTreeSet;

use super::{range_ns, search, search_metrics};
use crate::engine::{Answer, Listed, Lists, Report, Tags};
use crate::error::Error;
use crate::parameters::Parameters;
use crate::source::{Limits, Source};
use crate::tempopb::{
    MetadataMetrics, SearchTagValuesResponse, SearchTagValuesV2Response, SearchTagsResponse,
    SearchTagsV2Response, SearchTagsV2Scope, TagValue,
};
use crate::traceql::{Field, Label, Scope};

/// The number of entries in a list, by default and at most.
const LIMIT: usize = 1_000;
const LIMIT_MAX: usize = 50_000;

/// The fields other than attributes.
const INTRINSICS: [&str; 18] = [
    "duration",
    "kind",
    "name",
    "rootName",
    "rootServiceName",
    "status",
    "statusMessage",
    "traceDuration",
    "event:name",
    "event:timeSinceStart",
    "instrumentation:name",
    "instrumentation:version",
    "link:spanID",
    "link:traceID",
    "span:childCount",
    "span:id",
    "span:parentID",
    "trace:id",
];
const RELEASED_INTRINSICS: usize = 8;

const STATUSES: [&str; 3] = ["error", "ok", "unset"];
const KINDS: [&str; 6] = [
    "client",
    "consumer",
    "internal",
    "producer",
    "server",
    "unspecified",
];

fn list(
    source: &dyn Source,
    parameters: &Parameters,
    listed: Listed,
) -> Result<Answer<Lists>, Error> {
    let limit = parameters.number("limit")?.filter(|limit| *limit > 0);
    let request = Tags {
        listed,
        traceql: parameters.get("q").map(str::to_owned),
        range_ns: range_ns(parameters)?,
        limit: limit.unwrap_or(LIMIT).min(LIMIT_MAX),
        stale_max: parameters
            .number("maxStaleValues")?
            .filter(|most| *most > 0),
    };
    request.run(source)
}

fn text(label: Label) -> (&'static str, String) {
    match label {
        Label::Nil => ("nil", String::new()),
        Label::Bool(value) => ("bool", value.to_string()),
        Label::Int(value) => ("int", value.to_string()),
        Label::Float(bits) => ("float", f64::from_bits(bits).to_string()),
        Label::Text(text) => ("string", text),
    }
}

fn metrics(report: &Report) -> Option<MetadataMetrics> {
    let metrics = search_metrics(report);
    Some(MetadataMetrics {
        inspected_bytes: metrics.inspected_bytes,
        total_jobs: metrics.total_jobs,
        completed_jobs: metrics.completed_jobs,
    })
}

pub(super) fn names_v2(
    source: &dyn Source,
    _: &Limits,
    parameters: &Parameters,
) -> Result<Answer<SearchTagsV2Response>, Error> {
    let (wanted, intrinsics) = match parameters.get("scope") {
        // The answer to a request without any parameter is that of the released versions. Grafana always sends a limit.
        None if parameters.is_empty() => (vec![Scope::Resource, Scope::Span], RELEASED_INTRINSICS),
        None | Some("none") => (Scope::ALL.to_vec(), INTRINSICS.len()),
        Some("intrinsic") => (Vec::new(), INTRINSICS.len()),
        Some(name) => {
            let scope = Scope::ALL.into_iter().find(|scope| scope.name() == name);
            let scope = scope.ok_or_else(|| Error::Parameter {
                name: "scope",
                reason: format!(
                    "'{name}' is not one of resource, span, event, link, instrumentation, intrinsic and none"
                ),
            })?;
            (vec![scope], 0)
        }
    };
    let Answer { mut value, report } = list(source, parameters, Listed::Keys(wanted.clone()))?;
    let mut scopes = Vec::new();
    for scope in wanted {
        let keys = value.remove(&Some(scope)).unwrap_or_default();
        scopes.push(SearchTagsV2Scope {
            name: scope.name().to_owned(),
            tags: keys.into_iter().map(|key| text(key).1).collect(),
        });
    }
    scopes.extend((intrinsics > 0).then(|| SearchTagsV2Scope {
        name: "intrinsic".to_owned(),
        tags: INTRINSICS.map(str::to_owned)[..intrinsics].to_vec(),
    }));
    let metrics = metrics(&report);
    let value = SearchTagsV2Response { scopes, metrics };
    Ok(Answer { value, report })
}

/// The first version has one list, in which the intrinsic fields are only if they are asked for.
pub(super) fn names(
    source: &dyn Source,
    limits: &Limits,
    parameters: &Parameters,
) -> Result<Answer<SearchTagsResponse>, Error> {
    let Answer { value, report } = names_v2(source, limits, parameters)?;
    let has_one_scope = value.scopes.len() == 1;
    let scopes = value.scopes.into_iter();
    let scopes = scopes.filter(|scope| has_one_scope || scope.name != "intrinsic");
    let names: BTreeSet<_> = scopes.flat_map(|scope| scope.tags).collect();
    let value = SearchTagsResponse {
        tag_names: names.into_iter().collect(),
        metrics: value.metrics,
    };
    Ok(Answer { value, report })
}

/// Each value comes with its type, by which Grafana decides whether to put it in quotes.
pub(super) fn values_v2(
    source: &dyn Source,
    tag: &str,
    parameters: &Parameters,
) -> Result<Answer<SearchTagValuesV2Response>, Error> {
    let field = Field::of_tag_name(tag).unwrap_or_else(|| search::tag(tag));
    let keywords = match field {
        Field::Status => &STATUSES[..],
        Field::Kind => &KINDS[..],
        _ => &[],
    };
    let is_duration = field.is_duration();
    let (labels, report) = if !keywords.is_empty() && parameters.is_empty() {
        let labels = keywords.iter().copied().map(Label::text).collect();
        (labels, Report::default())
    } else {
        let Answer { mut value, report } = list(source, parameters, Listed::Values(field))?;
        (value.remove(&None).unwrap_or_default(), report)
    };
    let values = labels.into_iter().map(|label| {
        let (kind, value) = match text(label) {
            (_, value) if is_duration => ("duration", format!("{value}ns")),
            (_, value) if !keywords.is_empty() => ("keyword", value),
            typed => typed,
        };
        let r#type = kind.to_owned();
        TagValue { r#type, value }
    });
    let value = SearchTagValuesV2Response {
        tag_values: values.collect(),
        metrics: metrics(&report),
    };
    Ok(Answer { value, report })
}

pub(super) fn values(
    source: &dyn Source,
    tag: &str,
    parameters: &Parameters,
) -> Result<Answer<SearchTagValuesResponse>, Error> {
    let Answer { value, report } = values_v2(source, tag, parameters)?;
    let values: BTreeSet<_> = value.tag_values.into_iter().map(|one| one.value).collect();
    let value = SearchTagValuesResponse {
        tag_values: values.into_iter().collect(),
        metrics: value.metrics,
    };
    Ok(Answer { value, report })
}
