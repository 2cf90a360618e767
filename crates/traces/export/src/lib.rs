//! Export of sealed traces to other systems.
//!
//! [`forward`] sends them to another OTLP backend, from a queue on disk that survives crashes, restarts and backend
//! outages. `archive`, with the feature `parquet`, writes them to Parquet files in a local directory or on an object
//! store, from such a queue as well.

#[cfg(feature = "parquet")]
pub mod archive;
pub mod forward;
mod queue;
mod reference;
mod split;

pub use reference::{Reference, Source};
