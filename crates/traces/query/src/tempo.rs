//! Tempo's HTTP interface, under `/tempo`: the URL of Grafana's Tempo data source is `http://host:port/tempo`.
//!
//! | `GET` | |
//! |---|---|
//! | `api/traces/{id}`, `api/v2/traces/{id}` | a [trace] |
//! | `api/search` | a [search], by TraceQL or by tags |
//! | `api/metrics/query_range`, `api/metrics/query` | TraceQL [metrics] |
//! | `api/search/tags`, `api/search/tag/{tag}/values`, and both under `api/v2` | names and values of [tags] |
//! | `api/echo`, `api/status/buildinfo`, `ready` | |
//!
//! Errors are plain text, as Tempo's are. Grafana uses [gRPC](streaming) if its data source is set to *Streaming*.
//!
//! Grafana rejects some answers if they have a field that Tempo's messages lack. A partial search or list therefore says
//! so as Tempo's do, with fewer completed jobs than total jobs. Traces and metrics have `status` and `message`.

mod metrics;
mod search;
mod streaming;
mod tags;
mod trace;

use std::ops::RangeInclusive;

use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::engine::{Answer, Report};
use crate::error::Error;
use crate::own::{as_json, wants_protobuf};
use crate::parameters::{Parameters, now_ns, scaled_ns, time_ns};
use crate::source::{Asker, Limits, Source};
use crate::tempopb::any_value::Value as Any;
use crate::tempopb::{AnyValue, KeyValue, PartialStatus, SearchMetrics};
use crate::traceql::Label;
use crate::warnings;
pub(crate) use streaming::Streaming;

const SECOND_NS: u64 = 1_000_000_000;

/// Answers a request whose parameters came over HTTP or gRPC.
type Handler<T> = fn(&dyn Source, &Limits, &Parameters) -> Result<Answer<T>, Error>;
type TagHandler<T> = fn(&dyn Source, &str, &Parameters) -> Result<Answer<T>, Error>;

pub(crate) fn router() -> Router<Asker> {
    Router::new()
        .route("/api/traces/{id}", get(trace::v1))
        .route("/api/v2/traces/{id}", get(trace::v2))
        .route("/api/search", route(search::answer))
        .route("/api/metrics/query_range", route(metrics::range))
        .route("/api/metrics/query", route(metrics::instant))
        .route("/api/search/tags", route(tags::names))
        .route("/api/v2/search/tags", route(tags::names_v2))
        .route("/api/search/tag/{*rest}", route_of_tag(tags::values))
        .route("/api/v2/search/tag/{*rest}", route_of_tag(tags::values_v2))
        .route("/api/echo", get(async || "echo"))
        .route("/api/status/buildinfo", get(buildinfo))
        .route("/ready", get(async || "ready\n"))
}

/// An error in the form of this interface.
struct Failed(Error);

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Failed(error)
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        (self.0.status(), self.0.to_string()).into_response()
    }
}

fn route<T: Serialize + prost::Message + 'static>(handler: Handler<T>) -> MethodRouter<Asker> {
    get(move |State(asker), headers, parameters: Parameters| {
        respond(asker, headers, move |source, limits| {
            handler(source, limits, &parameters)
        })
    })
}

/// The route of `{tag}/values`. A tag may contain slashes, which Grafana does not escape.
fn route_of_tag<T: Serialize + prost::Message + 'static>(
    handler: TagHandler<T>,
) -> MethodRouter<Asker> {
    get(
        async move |State(asker), Path(rest): Path<String>, headers, parameters: Parameters| {
            let Some(tag) = rest.strip_suffix("/values").map(str::to_owned) else {
                return StatusCode::NOT_FOUND.into_response();
            };
            let work = move |source: &dyn Source, _: &Limits| handler(source, &tag, &parameters);
            respond(asker, headers, work).await.into_response()
        },
    )
}

async fn respond<T: Serialize + prost::Message>(
    asker: Asker,
    headers: HeaderMap,
    work: impl FnOnce(&dyn Source, &Limits) -> Result<Answer<T>, Error> + Send + 'static,
) -> Result<Response, Failed> {
    let response = asker.ask(move |source, limits| {
        let Answer { value, report } = work(source, limits)?;
        let response = match wants_protobuf(&headers) {
            true => as_protobuf(value.encode_to_vec()),
            false => as_json(serde_json::to_string(&value)?),
        };
        Ok(warnings::http(response, &report.warnings))
    });
    Ok(response.await?)
}

fn as_protobuf(body: impl IntoResponse) -> Response {
    ([(CONTENT_TYPE, "application/protobuf")], body).into_response()
}

async fn buildinfo() -> Response {
    let version = env!("CARGO_PKG_VERSION");
    Json(json!({
        "version": version, "revision": "", "branch": "", "buildUser": "", "buildDate": "",
        "goVersion": "",
    }))
    .into_response()
}

/// A time in one of Tempo's forms: seconds (also with a fraction), nanoseconds, or RFC 3339.
fn time(text: &str) -> Result<u64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if text.contains('.') => {
            Ok(((seconds * 1e3).round() as u64).saturating_mul(1_000_000))
        }
        // As nanoseconds, a number of this length would be in the first days of 1970.
        Ok(_) if text.len() <= 15 => scaled_ns(text, SECOND_NS),
        _ => time_ns(text),
    }
}

/// The times from `start` to `end`, or those of the last `since` before `end`. Tempo's clients send 0 for "not set".
fn range_ns(parameters: &Parameters) -> Result<RangeInclusive<u64>, Error> {
    let end = parameters.read("end", time)?.filter(|end| *end > 0);
    let start = match parameters.read("start", time)? {
        Some(start) => start,
        None => parameters.duration("since")?.map_or(0, |since| {
            let end = end.unwrap_or(u64::MAX).min(now_ns());
            end.saturating_sub(since)
        }),
    };
    let end = end.unwrap_or(u64::MAX);
    if end < start {
        let reason = "the end is before the start".to_owned();
        return Err(Error::Parameter {
            name: "end",
            reason,
        });
    }
    Ok(start..=end)
}

fn key_values(pairs: Vec<(String, Label)>) -> Vec<KeyValue> {
    let pair = |(key, label)| {
        let value = Some(match label {
            Label::Nil => Any::StringValue("nil".to_owned()),
            Label::Bool(value) => Any::BoolValue(value),
            Label::Int(value) => Any::IntValue(value),
            Label::Float(bits) => Any::DoubleValue(f64::from_bits(bits)),
            Label::Text(text) => Any::StringValue(text),
        });
        let value = Some(AnyValue { value });
        KeyValue { key, value }
    };
    pairs.into_iter().map(pair).collect()
}

fn search_metrics(report: &Report) -> SearchMetrics {
    SearchMetrics {
        inspected_traces: u32::try_from(report.examined).unwrap_or(u32::MAX),
        inspected_bytes: report.span_bytes,
        completed_jobs: 1,
        total_jobs: if report.is_complete() { 1 } else { 2 },
    }
}

fn status(warnings: &[String]) -> i32 {
    match warnings {
        [] => PartialStatus::Complete.into(),
        _ => PartialStatus::Partial.into(),
    }
}

/// Protobuf's JSON leaves out fields that have their default.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Protobuf's JSON has the names of enum values.
pub(crate) fn status_as_name<S: Serializer>(
    status: &i32,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let status = PartialStatus::try_from(*status).unwrap_or_default();
    serializer.serialize_str(status.as_str_name())
}
