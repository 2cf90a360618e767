//! The spans of writes, reads and elections, for your `tracing` subscriber.
//!
//! They have the target [`TARGET`] and the level `DEBUG`. A request has spans only if its caller has one, and they are its
//! children. They contain no keys or values. `docs/operations/tracing.md` lists them.
//!
//! A trace continues at the leader only if both members have a [`Propagator`]. The crate `quorate-otlp` has one for
//! OpenTelemetry, and an exporter.
//!
//! # Limits
//!
//! - A request below a span that is not sampled still makes its spans. They are not exported, but cost CPU time.
//! - With a tracer of your own, its sampler decides on elections, and the span of an unknown method has the name that the client sent.
//! - A replica with a protocol of your own has the spans `write` and `forward`, but no stages.

#[doc(hidden)]
pub mod rpc;
mod waits;

#[doc(hidden)]
pub use crate::wait_span;
#[doc(hidden)]
pub use quorate_process::spans::{
    CANCELLED, Fallible, Followed, Following, begin, caller, export_counters, fail, is_enabled,
};
pub use quorate_process::spans::{Propagator, TARGET, TraceContext, set_propagator};
#[doc(hidden)]
pub use quorate_process::{child_span, root_span};
#[doc(hidden)]
pub use waits::{TIMED_OUT, back_off, during, end_as, until};
