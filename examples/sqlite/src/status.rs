//! The HTTP statuses of errors.

use axum::http::StatusCode;
use quorate::RequestError;

/// Answers 504 if the statement may have taken effect, because 503 would invite a retry.
pub fn failed(error: RequestError) -> (StatusCode, String) {
    match error.may_take_effect() {
        true => (StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        false => unavailable(error),
    }
}

pub fn unavailable(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
