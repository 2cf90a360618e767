//! Quorate's own interface, under `/api/quorate`: what the web page and the command line read.
//!
//! | `GET` | |
//! |---|---|
//! | `search` | summaries of the traces that match: `q` (TraceQL), `service`, `operation`, `tag=key=value` (may repeat), `minDuration`, `maxDuration` (of the trace, `10ms`), `start`, `end` (nanoseconds or RFC 3339), `verdict` (`open` for traces that have none yet), `severity`, `errors=true`, `limit` |
//! | `traces/{id}` | everything about a trace: spans, what is missing, clock skew, critical path, faults, root causes |
//! | `traces/{id}/otlp` | its spans as OTLP: JSON, or protobuf if `Accept` says so |
//! | `incident` | the services that changed between `start` and `end`, against `normalStart` to `normalEnd`: `service`, `limit` |
//! | `live` | what the collector is doing |
//! | `operations` | calls, errors and durations by operation |
//! | `service-graph` | calls between services |
//!
//! `POST files` analyses a trace file without storing it.
//!
//! Errors are `{"error": {"code": 404, "message": "…"}}`. Nanoseconds since 1970 are strings, for JavaScript.

mod files;
mod search;
mod trace;

use axum::Json;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use quorate_trace::json::spans_to_json;
use quorate_trace::wire::encode;
use quorate_trace_store::Figures;
use serde::Serialize;
use serde_json::json;

use crate::error::Error;
use crate::load::load;
use crate::parameters::{Parameters, trace_id};
use crate::source::{Asker, Live};
use crate::warnings;

pub(crate) use search::{severity, verdict};

const LIMIT: usize = 50;

pub(crate) fn router() -> Router<Asker> {
    Router::new()
        .route("/search", get(search))
        .route("/traces/{id}", get(trace))
        .route("/traces/{id}/otlp", get(otlp))
        .route("/incident", get(incident))
        .route("/files", axum::routing::post(files::analyse))
        .route("/live", get(live))
        .route("/operations", get(operations))
        .route("/service-graph", get(service_graph))
        .fallback(async || Failed(StatusCode::NOT_FOUND, "no such endpoint".to_owned()))
}

/// An error in the form of this interface.
struct Failed(StatusCode, String);

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Failed(error.status(), error.to_string())
    }
}

impl IntoResponse for Failed {
    fn into_response(self) -> Response {
        let Failed(status, message) = self;
        let error = json!({"error": {"code": status.as_u16(), "message": message}});
        (status, Json(error)).into_response()
    }
}

/// JSON that was written already.
pub(crate) fn as_json(text: String) -> Response {
    ([(CONTENT_TYPE, "application/json")], text).into_response()
}

async fn search(State(asker): State<Asker>, parameters: Parameters) -> Result<Response, Failed> {
    let search = search::read(&parameters, LIMIT)?;
    let found = asker.ask(move |source, limits| {
        let found = search.run(source, limits)?;
        let json = serde_json::to_string(&search::FoundView::from(&found))?;
        Ok(warnings::http(as_json(json), &found.report.warnings))
    });
    Ok(found.await?)
}

async fn trace(
    State(asker): State<Asker>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failed> {
    let id = trace_id(&id)?;
    let known = headers
        .get(IF_NONE_MATCH)
        .and_then(|tags| tags.to_str().ok());
    let known = known.unwrap_or_default().to_owned();
    let answer = asker.ask(move |source, limits| trace::answer(source, limits, id, &known));
    Ok(answer.await?)
}

async fn incident(State(asker): State<Asker>, parameters: Parameters) -> Result<Response, Failed> {
    let request = crate::incident::Request::parse(&parameters, &asker.limits)?;
    let answer = asker.ask(move |source, limits| {
        let incident = request.answer(source, limits)?;
        let json = as_json(serde_json::to_string(&incident)?);
        let gaps = incident.warnings.as_slice();
        Ok(warnings::http(
            json,
            if incident.complete { &[] } else { gaps },
        ))
    });
    Ok(answer.await?)
}

async fn otlp(
    State(asker): State<Asker>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failed> {
    let id = trace_id(&id)?;
    let protobuf = wants_protobuf(&headers);
    let answer = asker.ask(move |source, limits| {
        let loaded = load(source, limits, id)?;
        let spans = loaded.spans();
        let response = if protobuf {
            ([(CONTENT_TYPE, "application/x-protobuf")], encode(&spans)).into_response()
        } else {
            let unwritable = |error| Error::Internal(format!("{error}"));
            as_json(spans_to_json(&spans).map_err(unwritable)?)
        };
        Ok(warnings::http(response, &loaded.warnings))
    });
    Ok(answer.await?)
}

/// Whether a client asks for protobuf, under any of its names.
pub(crate) fn wants_protobuf(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT).iter();
    accepted
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.contains("protobuf"))
}

#[derive(Serialize)]
struct LiveView {
    #[serde(flatten)]
    live: Live,
    store: Figures,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u32>,
}

async fn live(State(asker): State<Asker>) -> Result<Response, Failed> {
    let live = asker.ask(|source, _| {
        let view = LiveView {
            live: source.live(),
            store: source.store().figures(),
            node: source.node(),
        };
        Ok(serde_json::to_string(&view)?)
    });
    Ok(as_json(live.await?))
}

async fn operations(State(asker): State<Asker>) -> Result<Response, Failed> {
    let report = asker.ask(|source, _| {
        let (total, gaps) = source.total_span_metrics();
        Ok(with_gaps(total.to_json(), &gaps))
    });
    Ok(report.await?)
}

async fn service_graph(State(asker): State<Asker>) -> Result<Response, Failed> {
    let report = asker.ask(|source, _| {
        let (total, gaps) = source.total_service_graph();
        Ok(with_gaps(total.to_json(), &gaps))
    });
    Ok(report.await?)
}

/// A report of statistics, which is marked as partial if there are `gaps`. The headers also have the report's own
/// warnings, which are about names beyond its limits.
fn with_gaps(mut report: serde_json::Value, gaps: &[String]) -> Response {
    let own = report["warnings"].as_array().into_iter().flatten();
    let own = own.filter_map(|warning| warning.as_str().map(str::to_owned));
    let all: Vec<String> = gaps.iter().cloned().chain(own).collect();
    if !gaps.is_empty() {
        report["warnings"] = json!(all);
        report["complete"] = json!(false);
    }
    warnings::http(as_json(report.to_string()), &all)
}
