//! The header by which every HTTP and gRPC response says that it is partial.
//!
//! Each API also says so in its own messages, where they have a place for it. Grafana and Jaeger show neither, so their
//! counts and searches fail instead.

use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use tonic::metadata::MetadataMap;

use crate::error::Error;

/// The header, or the key of gRPC metadata. It appears once for each warning.
const WARNING: &str = "quorate-warning";

/// Proxies limit the size of all headers to a few kilobytes.
const HEADERS_MAX: usize = 8;
const VALUE_BYTES_MAX: usize = 400;

/// Parts of the warnings that leave a search valid: it lists fewer matches, or has read a huge trace in part. Such a trace
/// must not make all searches fail, and neither must one absent node in AP mode. Other nodes send their warnings as text.
pub(crate) const SHORTENED_SEARCH: [&str; 5] = [
    "while they wait in the outbox",
    "more traces match",
    "matching spans are not listed",
    "only a part of its spans was examined",
    "only a part of their spans was examined",
];

/// Part of the warning that `compare` lists only some values of an attribute, as it does for every identifier.
pub(crate) const SHORTENED_COMPARISON: &str = "most frequent values may be missing";

/// Part of the warning that an answer has only the largest series.
pub(crate) const SHORTENED_SERIES: &str = "with the largest values are returned";

/// Fails if there is a warning that contains none of the `harmless` texts.
pub(crate) fn refuse(warnings: &[String], harmless: &[&str]) -> Result<(), Error> {
    let is_harmless = |warning: &String| harmless.iter().any(|part| warning.contains(part));
    match warnings.iter().all(is_harmless) {
        true => Ok(()),
        false => Err(Error::Incomplete(warnings.join(" "))),
    }
}

pub(crate) fn http(response: impl IntoResponse, warnings: &[String]) -> Response {
    let mut response = response.into_response();
    append(response.headers_mut(), warnings);
    response
}

pub(crate) fn grpc<T>(message: T, warnings: &[String]) -> tonic::Response<T> {
    let mut headers = HeaderMap::new();
    append(&mut headers, warnings);
    let mut response = tonic::Response::new(message);
    *response.metadata_mut() = MetadataMap::from_headers(headers);
    response
}

fn append(headers: &mut HeaderMap, warnings: &[String]) {
    for warning in warnings.iter().take(HEADERS_MAX) {
        headers.append(WARNING, header_value(warning));
    }
}

/// The beginning of a text, with a question mark for each character that is not printable ASCII.
pub(crate) fn header_value(text: &str) -> HeaderValue {
    let printable = |c| if (' '..='~').contains(&c) { c } else { '?' };
    let text: String = text.chars().take(VALUE_BYTES_MAX).map(printable).collect();
    HeaderValue::try_from(text).expect("printable ASCII is valid in a header")
}
