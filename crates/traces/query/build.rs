//! Compiles the gRPC services, and lists the files of the web page so that the binary carries them.

use std::error::Error;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs};

use protox::prost::Message;

const PROTOCOLS: [&str; 3] = [
    "query.proto",
    "jaeger_storage.proto",
    "tempo_streaming.proto",
];

/// Fields of Tempo's messages whose JSON is not that of serde.
const TEMPO_FIELDS: [(&str, &str); 16] = [
    (
        "TraceSearchMetadata.trace_id",
        "#[serde(rename = \"traceID\")]",
    ),
    ("Span.span_id", "#[serde(rename = \"spanID\")]"),
    ("TraceSearchMetadata.start_time_unix_nano", AS_TEXT),
    ("Span.start_time_unix_nano", AS_TEXT),
    ("Span.duration_nanos", AS_TEXT),
    ("AnyValue.value.int_value", AS_TEXT),
    ("SearchMetrics.inspected_bytes", AS_TEXT),
    ("MetadataMetrics.inspected_bytes", AS_TEXT),
    ("Sample.timestamp_ms", AS_TEXT),
    ("Exemplar.timestamp_ms", AS_TEXT),
    ("SpanSet.attributes", UNLESS_EMPTY),
    ("TimeSeries.exemplars", UNLESS_EMPTY),
    ("QueryRangeResponse.status", STATUS),
    ("QueryRangeResponse.message", UNLESS_EMPTY),
    ("QueryInstantResponse.status", STATUS),
    ("QueryInstantResponse.message", UNLESS_EMPTY),
];
const AS_TEXT: &str = "#[serde(serialize_with = \"crate::view::as_text\")]";
const UNLESS_EMPTY: &str = "#[serde(skip_serializing_if = \"crate::tempo::is_default\")]";
const STATUS: &str = "#[serde(skip_serializing_if = \"crate::tempo::is_default\", \
                      serialize_with = \"crate::tempo::status_as_name\")]";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed=web");
    let descriptors = protox::compile(PROTOCOLS, ["proto"])?;
    let encoded = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(encoded, descriptors.encode_to_vec())?;
    generator().compile_fds(descriptors)?;
    let table = files(Path::new("web"))?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("page.rs");
    Ok(fs::write(out, table)?)
}

fn generator() -> tonic_prost_build::Builder {
    let mut builder = tonic_prost_build::configure()
        // Tempo answers the same over HTTP, in JSON.
        .type_attribute(
            ".tempopb",
            "#[derive(serde::Serialize)] #[serde(rename_all = \"camelCase\")]",
        )
        .message_attribute(".tempopb.AnyValue", "#[serde(transparent)]")
        .btree_map(".tempopb");
    for (field, attribute) in TEMPO_FIELDS {
        builder = builder.field_attribute(format!(".tempopb.{field}"), attribute);
    }
    builder.bytes(".").emit_rerun_if_changed(false)
}

/// The source of a slice of `File`s, sorted by name.
fn files(folder: &Path) -> Result<String, Box<dyn Error>> {
    let mut paths = fs::read_dir(folder)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<Vec<_>, _>>()?;
    paths.sort();
    let mut table = String::from("&[");
    for path in paths.iter().filter(|path| path.is_file()) {
        let Some(media_type) = media_type(path) else {
            continue;
        };
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or("a file of the page has a name that is not UTF-8")?;
        let path = fs::canonicalize(path)?;
        let mut hasher = DefaultHasher::new();
        fs::read(&path)?.hash(&mut hasher);
        let tag = format!("\"{:016x}\"", hasher.finish());
        write!(
            table,
            "File {{ name: {name:?}, media_type: {media_type:?}, tag: {tag:?}, \
             content: include_bytes!({path:?}) }},"
        )?;
    }
    table.push(']');
    Ok(table)
}

/// Of the kinds of files that a page consists of; others are not served.
fn media_type(path: &Path) -> Option<&'static str> {
    Some(match path.extension()?.to_str()? {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "woff2" => "font/woff2",
        _ => return None,
    })
}
