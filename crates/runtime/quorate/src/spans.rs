//! The spans of writes, reads and elections, for your `tracing` subscriber.
//!
//! They have the target [`TARGET`] and the level `DEBUG`. A request has spans only if its caller has one, and they are its
//! children. They contain no keys or values. `docs/operations/tracing.md` lists them.
//!
//! A trace continues at the leader only if both members have a [`Propagator`]. The crate `quorate-otlp` has one for
//! OpenTelemetry, and an exporter.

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
