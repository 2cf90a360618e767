//! Tells the JSON formats of trace files apart, and finds the whole documents in a damaged file.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_trace::json::otlp_from_json_lines;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::{FORMATS, zipkin};
use crate::jaeger;

/// Damaged places after which a file is given up. Each can cost a pass over the rest of the file.
const DAMAGED_MAX: usize = 100;

/// Keys that tell the forms of JSON apart.
#[derive(Default, Deserialize)]
struct Keys<'a> {
    /// Of Jaeger's JSON.
    data: Option<IgnoredAny>,
    /// Of a trace in Jaeger's JSON.
    spans: Option<IgnoredAny>,
    /// Of a span in Jaeger's JSON, as Jaeger stores it in Elasticsearch.
    #[serde(rename = "spanID")]
    jaeger_span: Option<IgnoredAny>,
    /// Of a span in Zipkin's JSON, together with `traceId`.
    id: Option<IgnoredAny>,
    #[serde(rename = "traceId")]
    trace_id: Option<IgnoredAny>,
    /// Of a `ResourceSpans` without a message around it, as Java's exporter `logging-otlp` writes it.
    #[serde(rename = "scopeSpans")]
    scope_spans: Option<IgnoredAny>,
    /// OTLP in an answer of Jaeger's `/api/v3`.
    #[serde(borrow)]
    result: Option<&'a RawValue>,
    /// OTLP in an answer of Tempo's `/api/v2`.
    #[serde(borrow)]
    trace: Option<&'a RawValue>,
    /// Of an answer of Tempo's first API. Files saved from releases up to 0.9 have the same spans again under `resourceSpans`.
    #[serde(borrow)]
    batches: Option<&'a RawValue>,
    /// Of a message of OTLP.
    #[serde(rename = "resourceSpans", alias = "resource_spans")]
    resource_spans: Option<IgnoredAny>,
    /// Of OTLP's logs and metrics, which a file exporter may write between the traces.
    #[serde(rename = "resourceLogs")]
    logs: Option<IgnoredAny>,
    #[serde(rename = "resourceMetrics")]
    metrics: Option<IgnoredAny>,
}

/// The format of one JSON document.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Zipkin,
    Jaeger,
    /// OTLP within an answer of Jaeger or Tempo, or without its message.
    Answer,
    Otlp,
    /// An empty list or object.
    Empty,
    Unknown,
}

impl Format {
    /// The format of the first object in a text. It may be within lists: Zipkin answers a search with a list of lists.
    fn of(text: &[u8]) -> Format {
        let is_opening = |byte: &&u8| **byte == b'[' || byte.is_ascii_whitespace();
        let first = &text[text.iter().take_while(is_opening).count()..];
        let keys = Keys::deserialize(&mut serde_json::Deserializer::from_slice(first));
        if keys.is_err() && first.starts_with(b"{") {
            // Only the reader of OTLP accepts some invalid JSON. Jaeger's reader reports the place of the error.
            return match first[1..].split(|byte| *byte == b'"').nth(1) {
                Some(b"data" | b"spans" | b"traceID") => Format::Jaeger,
                _ => Format::Otlp,
            };
        }
        let keys = keys.unwrap_or_default();
        let is_punctuation = |byte: &u8| b"[]{},".contains(byte) || byte.is_ascii_whitespace();
        if keys.resource_spans.or(keys.logs).or(keys.metrics).is_some() && keys.batches.is_none() {
            Format::Otlp
        } else if keys.id.is_some() && keys.trace_id.is_some() {
            Format::Zipkin
        } else if keys.data.is_some() || keys.spans.is_some() || keys.jaeger_span.is_some() {
            Format::Jaeger
        } else if keys.result.or(keys.trace).or(keys.batches).is_some()
            || keys.scope_spans.is_some()
        {
            Format::Answer
        } else if text.iter().all(is_punctuation) {
            Format::Empty
        } else {
            Format::Unknown
        }
    }

    /// Whether the reader of this format handles a document of the `other` format, or else reports it.
    fn covers(self, other: Format) -> bool {
        match (self, other) {
            (Format::Jaeger, _) | (_, Format::Empty) => true,
            (Format::Zipkin, Format::Unknown) | (Format::Answer, Format::Otlp) => true,
            _ => self == other,
        }
    }
}

/// The documents of a text; `None` for invalid JSON, unless it is Jaeger's. The reader of OTLP accepts more, such as `NaN`, so an
/// invalid document does not end the iteration.
fn documents(mut rest: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        let document = match values.next()? {
            Ok(_) => rest.split_off(..values.byte_offset()),
            Err(error) => {
                let invalid = rest;
                let lines = rest.split_inclusive(|byte| *byte == b'\n');
                let read: usize = lines
                    .take(error.line().saturating_sub(1))
                    .map(<[u8]>::len)
                    .sum();
                rest = &rest[read..];
                // Skipping the line feed too guarantees progress.
                rest = rest.get(next_document(rest) + 1..).unwrap_or_default();
                let invalid = &invalid[..invalid.len() - rest.len()];
                Some(invalid).filter(|invalid| Format::of(invalid) == Format::Jaeger)
            }
        };
        Some(document)
    })
}

/// Converts one or more JSON documents of one format to an OTLP message. [`whole_documents`] reads a mixture.
pub(super) fn read(content: &[u8], warnings: &mut Vec<String>) -> Result<Bytes, String> {
    let is_list = content.trim_ascii_start().first() == Some(&b'[');
    let format = Format::of(content);
    // OTLP ignores unknown keys, so its reader would take a document of another format for an empty message.
    if !documents(content)
        .skip(1)
        .flatten()
        .all(|other| format.covers(Format::of(other)))
    {
        return Err(format!(
            "the file mixes several formats, and has no span that can be read; {FORMATS}"
        ));
    }
    if format == Format::Zipkin {
        return zipkin::convert(content, warnings);
    }
    if format == Format::Jaeger {
        let mut problems = Vec::new();
        let message = jaeger::convert(content, &mut problems);
        let left_out = |problem: jaeger::ImportError| format!("{problem}; the span was left out");
        warnings.extend(problems.into_iter().map(left_out));
        return message.map_err(|error| error.to_string());
    }
    let otlp = match is_list || format == Format::Answer {
        true => Cow::from(
            taken_out(content, is_list, warnings)
                .map_err(|error| format!("not a list of trace messages in JSON: {error}"))?,
        ),
        false => Cow::from(content),
    };
    let message = otlp_from_json_lines(&otlp).map_err(|error| error.to_string())?;
    // The format of invalid JSON is a guess. If it has yielded no spans, the syntax error is the better explanation.
    let mut values = serde_json::Deserializer::from_slice(content).into_iter::<IgnoredAny>();
    match message.is_empty().then(|| values.find_map(Result::err)) {
        Some(Some(error)) => Err(format!("not valid JSON: {error}")),
        _ => Ok(message),
    }
}

/// The OTLP messages in answers of Jaeger and Tempo, one after another. Several answers may be a list.
fn taken_out(
    content: &[u8],
    is_list: bool,
    warnings: &mut Vec<String>,
) -> serde_json::Result<Vec<u8>> {
    let answers: Vec<&RawValue> = match is_list {
        true => serde_json::from_slice(content)?,
        false => {
            let values = serde_json::Deserializer::from_slice(content);
            values.into_iter().collect::<serde_json::Result<_>>()?
        }
    };
    let mut messages = Vec::with_capacity(content.len());
    let is_other = |answer: &&RawValue| {
        let format = Format::of(answer.get().as_bytes());
        !Format::Answer.covers(format)
    };
    let others = answers
        .iter()
        .filter(|one| is_list && is_other(one))
        .count();
    if others > 0 && others < answers.len() {
        warnings.push(format!(
            "{others} of the {} values in a list are not OTLP, and were left out; put each format on a line of its own",
            answers.len()
        ));
    }
    for answer in answers {
        let keys: Keys<'_> = serde_json::from_str(answer.get())?;
        let message = keys.result.or(keys.trace).unwrap_or(answer);
        let parts = match (keys.scope_spans, keys.batches) {
            (Some(_), _) => ["{\"resourceSpans\":[", message.get(), "]}\n"],
            (None, Some(batches)) => ["{\"resourceSpans\":", batches.get(), "}\n"],
            (None, None) => ["", message.get(), "\n"],
        };
        messages.extend(parts.into_iter().flat_map(str::bytes));
    }
    Ok(messages)
}

/// Converts the whole documents of a damaged or mixed file, each in its own format, and warns of the lines between them.
/// After damage, reading continues at the next line that begins with a bracket.
/// That skips the inner lines of an indented document.
pub(super) fn whole_documents(content: &Bytes, warnings: &mut Vec<String>) -> Option<Bytes> {
    let (mut rest, mut line) = (&content[..], 1);
    let mut message = Vec::new();
    let mut damaged = 0;
    loop {
        // Rotation by truncation leaves zeros in the place of the earlier content.
        let is_blank = |byte: &&u8| **byte == 0 || byte.is_ascii_whitespace();
        let (blank, text) = rest.split_at(rest.iter().take_while(is_blank).count());
        line += line_feeds(blank);
        if text.is_empty() {
            return Some(message.into());
        }
        let length = document_length(text);
        let (part, after) = text.split_at(length.unwrap_or_else(|| next_document(text)));
        let place = match line_feeds(part.trim_ascii_end()) {
            0 => format!("line {line}"),
            more => format!("lines {line} to {}", line + more),
        };
        let mut own = Vec::new();
        match length.map(|_| read(part, &mut own)) {
            Some(Ok(spans)) if spans.is_empty() && Format::of(part) == Format::Unknown => {
                own.push("left out, because its format is not known".to_owned());
            }
            Some(Ok(spans)) => message.extend_from_slice(&spans),
            Some(Err(error)) => own.push(format!("left out: {error}")),
            None => own.push("left out, because the JSON is cut or damaged".to_owned()),
        }
        warnings.extend(own.iter().map(|warning| format!("{place}: {warning}")));
        damaged += usize::from(length.is_none());
        if damaged > DAMAGED_MAX {
            return None;
        }
        line += line_feeds(part);
        rest = after;
    }
}

/// The length of the object or list at the start of `text`, unless it is incomplete or is the inner part of a cut line.
fn document_length(text: &[u8]) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next().filter(|_| begins_document(text))?.ok()?;
    let after = &text[values.byte_offset()..];
    let next = after.iter().position(|byte| !b" \t\r".contains(byte));
    let is_alone = next.is_none_or(|at| after[at] == b'\n' || begins_document(&after[at..]));
    is_alone.then(|| values.byte_offset())
}

fn next_document(text: &[u8]) -> usize {
    let is_start = |pair: &[u8]| pair[0] == b'\n' && begins_document(&pair[1..]);
    text.windows(2).position(is_start).unwrap_or(text.len())
}

fn begins_document(text: &[u8]) -> bool {
    matches!(text.first(), Some(b'{' | b'['))
}

fn line_feeds(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte == b'\n').count()
}
