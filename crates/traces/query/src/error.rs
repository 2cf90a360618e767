//! Query errors. Each API renders them in its own format.

use axum::http::StatusCode;
use quorate_trace_store::StoreError;

use crate::engine::EngineError;

/// Why a question has no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The asker's: a parameter cannot be read.
    #[error("{name}: {reason}")]
    Parameter { name: &'static str, reason: String },
    /// The asker's: a parameter is missing.
    #[error("parameter '{0}' is required")]
    Missing(&'static str),
    /// There is no such trace.
    #[error("trace not found")]
    NotFound,
    /// Too many questions at once.
    #[error("too many queries at once, try again")]
    Busy,
    /// Other queries kept the memory that this one needs for too long.
    #[error("the memory for queries is in use by other large queries, try again")]
    NoMemory,
    /// The answer is partial, and the API has no way to say so but an error.
    #[error("no complete answer: {0}")]
    Incomplete(String),
    /// The trace is too large to be answered in one piece.
    #[error("the trace has {bytes} bytes, more than the limit of {most} for one response")]
    TooLarge { bytes: usize, most: usize },
    /// The store fails.
    #[error("store error: {0}")]
    Store(#[from] StoreError),
    /// The stored trace cannot be read.
    #[error("the stored trace cannot be read: {0}")]
    Unreadable(String),
    /// An answer could not be made; a fault of this program.
    #[error("internal error: {0}")]
    Internal(String),
}

impl Error {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Error::Parameter { .. } | Error::Missing(_) => StatusCode::BAD_REQUEST,
            Error::NotFound => StatusCode::NOT_FOUND,
            Error::Busy | Error::NoMemory | Error::Incomplete(_) => StatusCode::SERVICE_UNAVAILABLE,
            Error::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Error::Store(_) | Error::Unreadable(_) | Error::Internal(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }
}

impl From<EngineError> for Error {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Query(reason) => Error::Parameter { name: "q", reason },
            EngineError::Store(error) => Error::Store(error),
            EngineError::Unreadable(reason) => Error::Unreadable(reason),
            EngineError::Unavailable(reason) => Error::Incomplete(reason),
            EngineError::Format(_) => Error::Internal(error.to_string()),
        }
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Error::Internal(error.to_string())
    }
}

impl From<prost::DecodeError> for Error {
    fn from(error: prost::DecodeError) -> Self {
        Error::Unreadable(error.to_string())
    }
}
