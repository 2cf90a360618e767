//! A trace by its id: protobuf if `Accept` asks for it, and OTLP's JSON otherwise.

use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::response::Response;
use bytes::Bytes;
use prost::Message;
use quorate_trace::wire::encode;
use serde_json::json;

use super::{Failed, as_protobuf, status};
use crate::error::Error;
use crate::load::{Loaded, load_spans};
use crate::own::{as_json, wants_protobuf};
use crate::parameters::{Parameters, trace_id};
use crate::source::Asker;
use crate::{otlp, warnings};

/// Parameters by which Tempo returns only some spans of a trace, with their defaults.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("q", ""),
    ("span_pruning", "false"),
    ("mode", "all"),
    ("blockStart", "00000000-0000-0000-0000-000000000000"),
    ("blockEnd", "FFFFFFFF-FFFF-FFFF-FFFF-FFFFFFFFFFFF"),
];

/// Tempo's `TraceByIDResponse`.
#[derive(Message)]
struct TraceById {
    #[prost(bytes = "bytes", tag = "1")]
    trace: Bytes,
    #[prost(int32, tag = "3")]
    status: i32,
    #[prost(string, tag = "4")]
    message: String,
}

/// Tempo's `Trace` is OTLP's `TracesData`. It has no status, so warnings are in an attribute of the first span.
pub(super) async fn v1(
    State(asker): State<Asker>,
    Path(id): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, Failed> {
    answer(&asker, &id, &parameters, move |loaded| {
        let trace = otlp::filled_in(otlp::with_warnings(&loaded.spans(), &loaded.warnings)?)?;
        if wants_protobuf(&headers) {
            return Ok(as_protobuf(trace));
        }
        // Tempo calls the list `batches` in this version.
        let json = otlp::to_json(trace)?;
        let list = json
            .split_once(':')
            .and_then(|(_, rest)| rest.strip_suffix('}'));
        let (list, status) = (list.unwrap_or("[]"), status_fields(loaded));
        Ok(as_json(format!("{{\"batches\":{list}{status}}}")))
    })
    .await
}

pub(super) async fn v2(
    State(asker): State<Asker>,
    Path(id): Path<String>,
    headers: HeaderMap,
    parameters: Parameters,
) -> Result<Response, Failed> {
    answer(&asker, &id, &parameters, move |loaded| {
        let trace = otlp::filled_in(encode(&loaded.spans()))?;
        if wants_protobuf(&headers) {
            let answer = TraceById {
                trace,
                status: status(&loaded.warnings),
                message: loaded.partial().unwrap_or_default(),
            };
            return Ok(as_protobuf(answer.encode_to_vec()));
        }
        let (trace, status) = (otlp::to_json(trace)?, status_fields(loaded));
        Ok(as_json(format!("{{\"trace\":{trace}{status}}}")))
    })
    .await
}

/// The JSON fields of a partial trace, after a comma.
fn status_fields(loaded: &Loaded) -> String {
    let fields = |message| format!(",\"status\":\"PARTIAL\",\"message\":{}", json!(message));
    loaded.partial().map(fields).unwrap_or_default()
}

async fn answer(
    asker: &Asker,
    id: &str,
    parameters: &Parameters,
    write: impl FnOnce(&Loaded) -> Result<Response, Error> + Send + 'static,
) -> Result<Response, Failed> {
    let id = trace_id(id)?;
    parameters.refuse(&UNSUPPORTED)?;
    let response = asker.ask(move |source, limits| {
        let loaded = load_spans(source, limits, id)?;
        Ok(warnings::http(write(&loaded)?, &loaded.warnings))
    });
    Ok(response.await?)
}
