//! Scenarios of trace assembly, including late spans.

mod late;
mod stories;
