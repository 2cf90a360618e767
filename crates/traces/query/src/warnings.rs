//! The header by which every HTTP and gRPC response says that it is partial.
//!
//! Each API also says so in its own messages, where they have a place for it.

use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use tonic::metadata::MetadataMap;

use crate::engine::Report;
use crate::error::Error;
use crate::source::Source;

/// The header, or the key of gRPC metadata. It appears once for each warning.
const WARNING: &str = "quorate-warning";

/// Proxies limit the size of all headers to a few kilobytes.
const HEADERS_MAX: usize = 8;
const VALUE_BYTES_MAX: usize = 400;

/// Fails if an answer is partial, and the source [refuses](Source::refuses_partial_answers) such answers.
pub(crate) fn check(source: &dyn Source, report: &Report) -> Result<(), Error> {
    match source.refuses_partial_answers() && !report.is_complete() {
        true => Err(Error::Incomplete(report.message())),
        false => Ok(()),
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
