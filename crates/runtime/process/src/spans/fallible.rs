//! A span that reports a failure even if its future is dropped, as it is after a timeout.

use super::fail;
use std::ops::Deref;
use tracing::Span;

/// The `error.type` of work whose caller has stopped waiting.
pub const CANCELLED: &str = "cancelled";

/// A span that ends as [cancelled](CANCELLED) unless it is given a result.
pub struct Fallible {
    span: Span,
    /// The `error.type` with which the span will end; `None` for a success.
    pub failure: Option<&'static str>,
}

impl Fallible {
    /// Wraps `span`, which may be disabled.
    #[inline]
    pub fn new(span: Span) -> Self {
        let failure = Some(CANCELLED);
        Fallible { span, failure }
    }

    /// Ends the span with `result`, and returns that. The text of an error is not recorded, because it can contain a key.
    pub fn end<T, E>(mut self, result: Result<T, E>) -> Result<T, E> {
        self.failure = result.is_err().then_some("failed");
        result
    }
}

impl Deref for Fallible {
    type Target = Span;

    fn deref(&self) -> &Span {
        &self.span
    }
}

impl Drop for Fallible {
    fn drop(&mut self) {
        if let Some(kind) = self.failure {
            // OpenTelemetry's layer ends a span at its last exit, which can be long before a timeout.
            self.span.in_scope(|| fail(&self.span, kind));
        }
    }
}
