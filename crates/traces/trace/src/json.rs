//! Conversion between OTLP's JSON encoding and the protobuf bytes that all other code uses.
//!
//! [`otlp_from_json`] reads what the [specification] calls the JSON Protobuf Encoding: lowerCamelCase
//! keys, identifiers in hexadecimal, enumerations as numbers, 64-bit integers as strings. [`scan`] does the same for a
//! request, and counts the repairs.
//!
//! **An invalid field value is never an error.** SDKs and other tools differ in what they write, and one odd
//! value must not cause the loss of other spans. Unambiguous variants are accepted: numbers may be strings and
//! the reverse, enumerations may be names, 64-bit integers may be JavaScript's `low` and `high` halves,
//! identifiers may be base64, attributes may be the members of an object, and keys may be spelled as in
//! protobuf (`resource_spans`). `null` means absent, and unknown keys are ignored. Any other value is left out.
//! [`wire::Batch::scan`](crate::wire::Batch) validates the spans, as it does for protobuf.
//!
//! ```text
//! JSON ─► text.rs ─► convert.rs ─► protobuf        one pass, along the tables of wire/schema.rs
//! protobuf ─► message.rs ─► JSON                   through prost and serde
//! ```
//!
//! [specification]: https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding

mod convert;
mod message;
mod scalar;
mod text;
mod unread;
mod value;
mod written;

use bytes::Bytes;
use prost::Message;

use crate::wire::{Batch, Limits, Span, encode};
use convert::Converter;
use message::TracesData;
use text::Syntax;

pub use unread::Unread;

/// The input is not an OTLP message in JSON. The error gives line and column.
#[derive(Debug, thiserror::Error)]
#[error("not an OTLP trace message in JSON: {0}")]
pub struct JsonError(#[from] serde_json::Error);

impl JsonError {
    fn new(text: &[u8], Syntax { expected, at }: Syntax) -> Self {
        let before = &text[..at.min(text.len())];
        let line = before.split(|byte| *byte == b'\n').count();
        let column = before.rsplit(|byte| *byte == b'\n').next();
        let column = column.map_or(0, <[u8]>::len) + 1;
        let what = format!("expected {expected} at line {line} column {column}");
        JsonError(serde::de::Error::custom(what))
    }
}

/// A request in JSON, scanned.
#[derive(Debug)]
#[non_exhaustive]
pub struct Scanned {
    /// The spans, with the counts of refused spans and repaired values.
    pub batch: Batch,
    /// The unrecognised content, if the message has an unknown key and no spans.
    pub unread: Option<Unread>,
}

/// The spans of one message in JSON.
///
/// # Errors
///
/// If the text is not a JSON object.
pub fn scan(text: &[u8], limits: &Limits) -> Result<Scanned, JsonError> {
    let converter = one_message(text)?;
    let mut repaired = converter.repaired;
    repaired.texts = converter.text.repaired;
    let batch = Batch::scan(converter.out.into_bytes().into(), limits);
    let batch = batch.map_err(|error| JsonError(serde::de::Error::custom(error)))?;
    let unread = match converter.unknown {
        Some(key) if batch.is_empty() && batch.refused().total() == 0 => {
            Some(Unread::new(&key, text))
        }
        _ => None,
    };
    Ok(Scanned {
        batch: batch.amended_before(repaired),
        unread,
    })
}

/// Converts a message from JSON to protobuf.
///
/// # Errors
///
/// If the text is not a JSON object.
pub fn otlp_from_json(text: &[u8]) -> Result<Bytes, JsonError> {
    Ok(one_message(text)?.out.into_bytes().into())
}

fn one_message(text: &[u8]) -> Result<Converter<'_>, JsonError> {
    let mut converter = Converter::new(text);
    let mut read = converter.root();
    if read.is_ok() && converter.text.next_byte().is_some() {
        read = Err(converter.text.expected("the end"));
    }
    match read {
        Ok(()) => Ok(converter),
        Err(syntax) => Err(JsonError::new(text, syntax)),
    }
}

/// Converts a sequence of JSON messages to one protobuf message. The OpenTelemetry collector's file exporter
/// writes this format, one message per line.
///
/// # Errors
///
/// As [`otlp_from_json`], if one of them is wrong.
pub fn otlp_from_json_lines(text: &[u8]) -> Result<Bytes, JsonError> {
    let mut converter = Converter::new(text);
    while converter.text.next_byte().is_some() {
        let read = converter.root();
        read.map_err(|syntax| JsonError::new(text, syntax))?;
    }
    Ok(converter.out.into_bytes().into())
}

/// A message as JSON; see [`spans_to_json`].
///
/// # Errors
///
/// Never for a batch that a scan has accepted.
pub fn otlp_to_json(batch: &Batch) -> Result<String, JsonError> {
    spans_to_json(&batch.spans().collect::<Vec<_>>())
}

/// Spans as JSON of a `TracesData` message. Identical resources and scopes are written once;
/// fields that have their default are left out.
///
/// # Errors
///
/// Never for spans that a scan has accepted.
pub fn spans_to_json(spans: &[Span<'_>]) -> Result<String, JsonError> {
    let message = TracesData::decode(encode(spans)).map_err(serde::ser::Error::custom);
    Ok(serde_json::to_string(&message.map_err(JsonError)?)?)
}

#[cfg(test)]
mod tests;
