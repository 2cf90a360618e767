//! The reader of trace files, which the commands and the web page share.
//!
//! ```text
//! unpack.rs ─► protobuf ─────────────────────────────────────► Batch
//!           └► json.rs ─► OTLP, jaeger/import.rs or zipkin.rs ─┘
//! ```
//!
//! # Conversions
//!
//! In a Zipkin file, annotations become events, the tag `error` becomes the status, and the remote service becomes
//! `peer.service`, or `messaging.system` for a producer or consumer. Parts of a span that were reported separately are
//! merged.
//!
//! In a Jaeger file, the first `CHILD_OF` reference within the trace is the parent, or else the first `FOLLOWS_FROM`.
//! Other references become links. A parent by `FOLLOWS_FROM` is also recorded as a link with the attribute
//! `opentracing.ref_type=follows_from`, so that it is exported in the same form. Such a span is not on its parent's
//! critical path, and does not explain its failure.
//!
//! # Damage
//!
//! Everything that is whole is read, and warnings name the rest: cut lines, lines in an unknown format, Jaeger documents
//! with a syntax error, spans with a value that cannot be understood, and the end of a cut protobuf or compressed file.
//! OTLP's logs and metrics are skipped without a warning. A file with more than 100 damaged places is refused.

mod json;
pub(crate) mod lenient;
mod unpack;
mod zipkin;

use bytes::Bytes;
use quorate_trace::wire::{Batch, Limits};

/// The accepted file formats, for the error message about any other.
pub const FORMATS: &str =
    "expected are OTLP in protobuf or JSON, or traces saved from Jaeger, Tempo or Zipkin";

/// The longest content of a compressed file. All of it is held in memory.
const UNPACKED_BYTES_MAX: u64 = 2 << 30;

/// Warnings that are listed for one file. Further ones are counted.
const WARNINGS_MAX: usize = 10;

/// The spans of a file, whose format is detected from its content:
///
/// - OTLP in protobuf: one message, or several with their lengths before them;
/// - OTLP in JSON: one object or several, as the OpenTelemetry Collector's file exporter writes them, or as Jaeger's
///   `/api/v3` and Tempo answer;
/// - Jaeger's own JSON, as its user interface saves it;
/// - Zipkin's JSON, version 2.
///
/// Files may be compressed with gzip or zstd, and JSON may be in UTF-16.
#[derive(Debug)]
#[non_exhaustive]
pub struct TraceFile {
    /// The spans. Those that break the rules of OTLP are left out; see [`Batch::refused`].
    pub batch: Batch,
    /// The parts of the file that were left out, such as a line that was cut when the file was rotated. The texts can
    /// quote the file, and are not sanitised.
    pub warnings: Vec<String>,
}

/// A file has none of the known formats, or is so damaged that no span can be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FileError(String);

impl TraceFile {
    /// Parses the contents of a file. A compressed file may expand to 2 GiB.
    ///
    /// # Errors
    ///
    /// See [`FileError`]. The message names the place, if there is one.
    pub fn parse(content: Vec<u8>) -> Result<TraceFile, FileError> {
        TraceFile::parse_within(content, UNPACKED_BYTES_MAX)
    }

    pub(crate) fn parse_within(
        content: Vec<u8>,
        unpacked_bytes_max: u64,
    ) -> Result<TraceFile, FileError> {
        let mut warnings = Vec::new();
        let content = unpack::unpack(content, unpacked_bytes_max, &mut warnings);
        let content = Bytes::from(content.map_err(FileError)?);
        let batch = match spans(&content, &mut warnings) {
            Ok(batch) if !batch.is_empty() => Ok(batch),
            // The first damage is the reason for whatever else went wrong.
            nothing => warnings.first().cloned().map_or(nothing, Err),
        };
        if warnings.len() > WARNINGS_MAX {
            let more = warnings.split_off(WARNINGS_MAX).len();
            warnings.push(format!("{more} more parts were left out"));
        }
        let batch = batch.map_err(FileError)?;
        Ok(TraceFile { batch, warnings })
    }
}

fn spans(content: &Bytes, warnings: &mut Vec<String>) -> Result<Batch, String> {
    let first = content.trim_ascii_start().first();
    let is_json = matches!(first, Some(b'{' | b'['));
    let mut of_json = Vec::new();
    let read = match is_json {
        true => json::read(content, &mut of_json).and_then(scan),
        false => scan(content.clone()),
    };
    let nothing = match (read, first) {
        // An empty first document does not reveal the format, and the rest of a cut line can pass as protobuf.
        (Ok(batch), _) if batch.is_empty() => Ok(batch),
        (Ok(batch), _) => {
            warnings.append(&mut of_json);
            return Ok(batch);
        }
        (Err(error), _) if is_json => Err(error),
        (Err(_), Some(b'`' | b'/' | b'#')) if content[0] != b'\n' => Err(
            "the file begins with a comment or a code fence, which JSON does not allow".to_owned(),
        ),
        (Err(error), _) => Err(format!("{error}; {FORMATS}")),
    };
    // Protobuf begins with the byte of a line feed, and the length after it may be that of a bracket.
    for salvage in [whole_resources, json::whole_documents] {
        let mut own = Vec::new();
        let batch = salvage(content, &mut own).and_then(|body| scan(body).ok());
        if let Some(batch) = batch.filter(|batch| !batch.is_empty()) {
            warnings.append(&mut own);
            return Ok(batch);
        }
    }
    warnings.append(&mut of_json);
    nothing
}

/// The `ResourceSpans` of a protobuf message, without a last one that is cut.
fn whole_resources(content: &Bytes, warnings: &mut Vec<String>) -> Option<Bytes> {
    const RESOURCE_SPANS_TAG: u8 = 0x0a;
    let mut whole = 0;
    while whole < content.len() {
        let mut rest = content[whole..].strip_prefix(&[RESOURCE_SPANS_TAG])?;
        match prost::decode_length_delimiter(&mut rest) {
            Ok(length) if length <= rest.len() => whole = content.len() - rest.len() + length,
            _ => {
                warnings.push(unpack::cut_message(content.len() - whole));
                break;
            }
        }
    }
    Some(content.slice(..whole))
}

fn scan(body: Bytes) -> Result<Batch, String> {
    // Only what no decoder could read is refused.
    let limits = Limits {
        attributes: u32::MAX,
        nesting: 100,
    };
    Batch::scan(body, &limits).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests;
