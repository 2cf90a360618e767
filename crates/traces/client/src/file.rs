//! Trace files, whose format is detected from their content.
//!
//! OTLP in protobuf, one message, or several with their lengths before them; OTLP in JSON, one object, or
//! several one after another, as the OpenTelemetry collector's file exporter writes both; OTLP as Jaeger's
//! `/api/v3` and Tempo answer; Jaeger's own JSON, as its user interface saves it. Files may be compressed
//! with gzip or zstd, and JSON may be in UTF-16.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_query::jaeger_from_json;
use quorate_trace::json::otlp_from_json_lines;
use quorate_trace::wire::{Batch, Limits};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::unpack::unpack;
use crate::Error;

/// The accepted file formats, for the error message about any other.
pub const FORMATS: &str =
    "expected are OTLP in protobuf or JSON, or traces saved from Jaeger or Tempo";

/// Parses the contents of a trace file. Spans that break the rules of OTLP are left out; see [`Batch::refused`].
///
/// # Errors
///
/// If the contents have none of the known formats.
pub fn parse_file(content: Vec<u8>) -> Result<Batch, Error> {
    parse(content).map_err(Error::Format)
}

pub(crate) fn parse(content: Vec<u8>) -> Result<Batch, String> {
    let content = Bytes::from(unpack(content)?);
    match content.trim_ascii_start().first() {
        // Protobuf begins with the byte of a line feed, and the length after it may be that of a bracket.
        Some(b'{' | b'[') => match from_json(&content) {
            Ok(body) => scan(body),
            Err(error) => scan(content)
                .ok()
                .filter(|batch| !batch.is_empty())
                .ok_or(error),
        },
        Some(b'`' | b'/' | b'#') if content[0] != b'\n' => Err(
            "the file begins with a comment or a code fence, which JSON does not allow".to_owned(),
        ),
        _ => scan(content).map_err(|error| format!("{error}; {FORMATS}")),
    }
}

fn scan(body: Bytes) -> Result<Batch, String> {
    // A file is no client that could do harm: only what no decoder could read is refused.
    let limits = Limits {
        attributes: u32::MAX,
        nesting: 100,
    };
    Batch::scan(body, &limits).map_err(|error| error.to_string())
}

/// Keys that tell the forms of JSON apart.
#[derive(Deserialize)]
struct Keys<'a> {
    /// Of Jaeger's JSON.
    data: Option<IgnoredAny>,
    /// Of a trace in Jaeger's JSON.
    spans: Option<IgnoredAny>,
    /// Of a `ResourceSpans` without a message around it, as Java's exporter `logging-otlp` writes it.
    #[serde(rename = "scopeSpans")]
    scope_spans: Option<IgnoredAny>,
    /// OTLP in an answer of Jaeger's `/api/v3`.
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    /// OTLP in an answer of Tempo's `/api/v2`.
    #[serde(borrow)]
    trace: Option<&'a RawValue>,
}

impl Keys<'_> {
    fn is_jaeger(&self) -> bool {
        self.data.is_some() || self.spans.is_some()
    }
}

fn from_json(content: &[u8]) -> Result<Bytes, String> {
    let is_list = content.trim_ascii_start().first() == Some(&b'[');
    let keys = match is_list {
        true => serde_json::from_slice::<Vec<Keys<'_>>>(content)
            .ok()
            .and_then(|keys| keys.into_iter().next()),
        false => {
            let values = serde_json::Deserializer::from_slice(content);
            values.into_iter().next().and_then(Result::ok)
        }
    };
    let is_jaeger = keys.as_ref().map_or(is_list, Keys::is_jaeger);
    if is_jaeger {
        return jaeger_from_json(content).map_err(|error| error.to_string());
    }
    let is_answer = keys.is_some_and(|keys| {
        keys.result.is_some() || keys.trace.is_some() || keys.scope_spans.is_some()
    });
    let otlp = match is_list || is_answer {
        true => Cow::from(taken_out(content, is_list).map_err(|error| error.to_string())?),
        false => Cow::from(content),
    };
    otlp_from_json_lines(&otlp).map_err(|error| error.to_string())
}

/// The OTLP messages in answers of Jaeger and Tempo, one after another. Several answers may be a list.
fn taken_out(content: &[u8], is_list: bool) -> serde_json::Result<Vec<u8>> {
    let answers: Vec<&RawValue> = match is_list {
        true => serde_json::from_slice(content)?,
        false => {
            let values = serde_json::Deserializer::from_slice(content);
            values.into_iter().collect::<serde_json::Result<_>>()?
        }
    };
    let mut messages = Vec::with_capacity(content.len());
    for answer in answers {
        let keys: Keys<'_> = serde_json::from_str(answer.get())?;
        let message = keys.result.or(keys.trace).unwrap_or(answer);
        let parts = match keys.scope_spans {
            Some(_) => ["{\"resourceSpans\":[", message.get(), "]}\n"],
            None => ["", message.get(), "\n"],
        };
        messages.extend(parts.into_iter().flat_map(str::bytes));
    }
    Ok(messages)
}
