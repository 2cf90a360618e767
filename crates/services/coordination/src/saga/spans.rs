//! The spans of a saga.
//!
//! ```text
//! saga
//!   step or compensation
//!     attempt                one request to the participant, which gets its context
//!     back off               the pause before the next attempt
//!     wait for slot          the worker has too many requests in flight
//!   wait for restore         a backup is being restored
//! ```

use quorate::spans::{Fallible, begin, caller, child_span, root_span};
use tracing::field::Empty;
use tracing::{Instrument, Span};

use super::retries::Reply;
use super::{Next, StepResult};

/// A worker's saga is a trace of its own, because the context of the client that has started it is not stored.
pub(super) fn saga_span() -> Span {
    match caller() {
        caller if caller.is_disabled() => begin(None, &|| root_span!("saga")),
        caller => child_span!(caller, "saga"),
    }
}

/// The span of all attempts at a step or its compensation.
pub(super) fn step_span(next: Next) -> Span {
    match next {
        Next::Do(number) => child_span!(caller(), "step", quorate.step = i64::from(number)),
        Next::Undo(number) => {
            child_span!(caller(), "compensation", quorate.step = i64::from(number))
        }
    }
}

/// The span of one request. Its attributes are those of OpenTelemetry's conventions for HTTP, without the URL, which can have secrets.
pub(super) fn attempt_span() -> Fallible {
    Fallible::new(child_span!(
        caller(),
        "attempt",
        otel.kind = "client",
        otel.status_description = Empty,
        server.address = Empty,
        server.port = Empty,
        http.request.method = Empty,
        http.response.status_code = Empty
    ))
}

/// Runs a request to a participant that is not a URL.
pub(super) async fn attempt(request: impl Future<Output = StepResult>) -> Reply {
    let mut span = attempt_span();
    let result = request.instrument(span.clone()).await;
    span.failure = match result {
        StepResult::Done => None,
        StepResult::Refused(_) => Some("refused"),
        StepResult::Later(_) => Some("failed"),
    };
    Reply::Plain(result)
}
