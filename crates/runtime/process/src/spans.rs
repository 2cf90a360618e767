//! The spans in which Quorate describes its own work, and their context between processes.
//!
//! The spans are those of the crate `tracing`, with the target [`TARGET`] and the level `DEBUG`. A request has spans only if its
//! caller has one, and they are its children. They contain no keys or values. Their fields follow the conventions of
//! `tracing-opentelemetry`, but any subscriber can take them.
//!
//! A trace continues in another process only if both have a [`Propagator`]. The crate `quorate-otlp` has one for OpenTelemetry.

mod calls;
mod fallible;
mod followed;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use tracing::{Level, Span};

#[doc(hidden)]
pub use calls::{GRPC_STATUS_NAMES, KnownMethod, grpc_status_name, server_address};
#[doc(hidden)]
pub use fallible::{CANCELLED, Fallible};
#[doc(hidden)]
pub use followed::{Followed, Following};
#[doc(hidden)]
pub use tracing;

/// The target of all spans. Enable it with a filter such as `info,quorate::spans=debug`.
pub const TARGET: &str = "quorate::spans";

/// Longer values are ignored. The standard's version 00 has 55 bytes, and asks for at least 512 of `tracestate`.
const TRACEPARENT_BYTES_MAX: usize = 256;
const TRACESTATE_BYTES_MAX: usize = 1024;

static PROPAGATOR: OnceLock<Box<dyn Propagator>> = OnceLock::new();

/// The two headers of W3C Trace Context. Only a [`Propagator`] interprets them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceContext {
    /// The trace, the parent span and its flags. It may be malformed.
    pub traceparent: String,
    /// Empty if there is none.
    pub tracestate: String,
}

impl TraceContext {
    /// The context with these values. `None` if `traceparent` is empty, too long or not text. Such a `tracestate` is left out.
    pub fn new(traceparent: &[u8], tracestate: &[u8]) -> Option<Self> {
        let text = |bytes: &[u8], most| {
            // The standard allows tabs around the entries of `tracestate`.
            let is_printable = |byte: &u8| matches!(byte, b'\t' | b' '..=b'~');
            let is_usable = (1..=most).contains(&bytes.len()) && bytes.iter().all(is_printable);
            is_usable.then(|| String::from_utf8_lossy(bytes).into_owned())
        };
        Some(TraceContext {
            traceparent: text(traceparent, TRACEPARENT_BYTES_MAX)?,
            tracestate: text(tracestate, TRACESTATE_BYTES_MAX).unwrap_or_default(),
        })
    }

    /// The context that makes `span` the parent of another process's work.
    #[doc(hidden)]
    #[inline]
    pub fn of(span: &Span) -> Option<Self> {
        match span.is_disabled() {
            true => None,
            false => PROPAGATOR.get()?.context_of(span),
        }
    }

    /// The names and values of the headers that are not empty.
    #[doc(hidden)]
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("traceparent", &*self.traceparent),
            ("tracestate", &*self.tracestate),
        ];
        all.into_iter().filter(|(_, value)| !value.is_empty())
    }
}

/// Connects the spans of a subscriber with those of other processes.
pub trait Propagator: Send + Sync {
    /// The context that names `span` as the parent.
    fn context_of(&self, span: &Span) -> Option<TraceContext>;

    /// Whether to make spans for work with this remote parent, or without any. A malformed parent counts as none.
    fn is_sampled(&self, parent: Option<&TraceContext>) -> bool;

    /// Gives a new `span`, for which [`Propagator::is_sampled`] has returned true, its remote parent.
    fn set_parent(&self, span: &Span, parent: Option<&TraceContext>);

    /// Renames a span that has started, which `tracing` cannot do. The span of a call learns its method only then.
    /// By default, the span keeps its name.
    fn rename(&self, _span: &Span, _name: &str) {}
}

/// Sets the propagator of this process. Returns false, and changes nothing, if it has one.
pub fn set_propagator(propagator: impl Propagator + 'static) -> bool {
    PROPAGATOR.set(Box::new(propagator)).is_ok()
}

/// Whether the subscriber takes Quorate's spans.
#[doc(hidden)]
#[inline]
pub fn is_enabled() -> bool {
    tracing::level_enabled!(Level::DEBUG) && is_target_enabled()
}

fn is_target_enabled() -> bool {
    tracing::span_enabled!(target: TARGET, Level::DEBUG)
}

/// The caller's span, or a disabled one if Quorate's spans are.
#[doc(hidden)]
#[inline]
pub fn caller() -> Span {
    match is_enabled() {
        true => Span::current(),
        false => Span::none(),
    }
}

/// The first span of some work in this process, if that work is sampled. `create` makes it with [`root_span`](crate::root_span).
#[doc(hidden)]
pub fn begin(parent: Option<&TraceContext>, create: &dyn Fn() -> Span) -> Span {
    match PROPAGATOR.get() {
        _ if !is_enabled() => Span::none(),
        None => create(),
        Some(propagator) if propagator.is_sampled(parent) => {
            let span = create();
            propagator.set_parent(&span, parent);
            span
        }
        Some(_) => Span::none(),
    }
}

/// Names the span of a call after its method, or after its RPC system if that is unknown, as the conventions require.
#[doc(hidden)]
pub fn name_call(span: &Span, method: Option<&str>) {
    span.record("rpc.method", method.unwrap_or("_OTHER"));
    if let Some(propagator) = PROPAGATOR.get() {
        propagator.rename(span, method.unwrap_or("grpc"));
    }
}

/// Marks `span` as failed. `kind` is one of a few fixed words.
#[doc(hidden)]
pub fn fail(span: &Span, kind: &str) {
    span.record("otel.status_code", "error");
    span.record("error.type", kind);
}

/// A child of the span `$parent`, or a disabled span if that one is. The rest is a name and fields, as for [`tracing::span`].
#[doc(hidden)]
#[macro_export]
macro_rules! child_span {
    ($parent:expr, $($rest:tt)+) => {
        match $parent {
            parent if parent.is_disabled() => $crate::spans::tracing::Span::none(),
            parent => $crate::span_below!(parent.id(), $($rest)+),
        }
    };
}

/// A span without a parent, for [`spans::begin`](crate::spans::begin).
#[doc(hidden)]
#[macro_export]
macro_rules! root_span {
    ($($rest:tt)+) => { $crate::span_below!(None, $($rest)+) };
}

#[doc(hidden)]
#[macro_export]
macro_rules! span_below {
    ($parent:expr, $name:literal $(, $($fields:tt)+)?) => {
        $crate::spans::tracing::debug_span!(
            target: $crate::spans::TARGET,
            parent: $parent,
            $name,
            otel.status_code = $crate::spans::tracing::field::Empty,
            "error.type" = $crate::spans::tracing::field::Empty,
            $($($fields)+)?
        )
    };
}

/// The spans that this process has ended, by their fate.
#[doc(hidden)]
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ExportCounts {
    pub exported: AtomicU64,
    /// The queue was full, or the backend has failed.
    pub dropped: AtomicU64,
}

/// Set once the process exports its spans.
#[doc(hidden)]
pub static EXPORT_COUNTS: OnceLock<ExportCounts> = OnceLock::new();

/// The name, the description and the value of each counter of the export. There are none without an export.
#[doc(hidden)]
pub fn export_counters() -> impl Iterator<Item = (&'static str, &'static str, u64)> {
    EXPORT_COUNTS.get().into_iter().flat_map(|counts| {
        [
            ("quorate_own_spans_exported", "Spans of this process that the backend has accepted", &counts.exported),
            ("quorate_own_spans_dropped", "Spans of this process that were dropped because the backend was slow or has failed", &counts.dropped),
        ]
        .map(|(name, help, count)| (name, help, count.load(Ordering::Relaxed)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracestate_may_contain_tabs() {
        let context = TraceContext::new(b"00", b"a=b,\tc=d").unwrap();
        assert_eq!(context.tracestate, "a=b,\tc=d");
    }

    #[test]
    fn unusable_headers_are_left_out() {
        let long = [b'a'; TRACESTATE_BYTES_MAX + 1];
        for unusable in [&b""[..], b"\xff", b"a\nb", &long] {
            assert_eq!(TraceContext::new(unusable, b"a=b"), None);
            let context = TraceContext::new(b"00", unusable).unwrap();
            assert!(context.headers().eq([("traceparent", "00")]));
        }
    }
}
