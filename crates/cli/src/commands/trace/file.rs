//! Trace files, whose format is detected from their content.
//!
//! OTLP in protobuf, one message, or several with their lengths before them; OTLP in JSON, one object, or
//! several one after another, as the OpenTelemetry collector's file exporter writes both; OTLP as Jaeger's
//! `/api/v3` and Tempo answer; Jaeger's own JSON, as its user interface saves it. Files may be compressed
//! with gzip or zstd, and JSON may be in UTF-16.

use std::borrow::Cow;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use bytes::Bytes;
use quorate_query::jaeger_from_json;
use quorate_trace::json::otlp_from_json_lines;
use quorate_trace::wire::{Batch, Limits};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::unpack::unpack;
use crate::outcome::Failure;

/// The accepted file formats, for the error message about any other.
const EXPECTED: &str =
    "expected are OTLP in protobuf or JSON, or traces saved from Jaeger or Tempo";

/// Reads a file; `-` is standard input. Spans that break the rules of OTLP are reported and left out. A file of which
/// no span can be read is an error.
pub(super) fn read(path: &Path) -> Result<Batch, Failure> {
    let name = match path.to_str() {
        Some("-") => "standard input".to_owned(),
        _ => path.display().to_string(),
    };
    let content = match path.to_str() {
        Some("-") => {
            let mut content = Vec::new();
            io::stdin().read_to_end(&mut content).map(|_| content)
        }
        _ => fs::read(path),
    };
    let content = content.map_err(Failure::local(format!("reading {name}")))?;
    let batch = parse(content).map_err(|why| Failure::usage(format!("{name}: {why}")))?;
    if batch.refused().total() > 0 {
        eprintln!("quorate: {name}: spans were left out: {}", batch.refused());
    }
    if batch.is_empty() {
        let why = format!("{name} holds no spans that can be read; {EXPECTED}");
        return Err(Failure::usage(why));
    }
    Ok(batch)
}

pub(super) fn parse(content: Vec<u8>) -> Result<Batch, String> {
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
        _ => scan(content).map_err(|error| format!("{error}; {EXPECTED}")),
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
