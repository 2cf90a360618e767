//! Tests of trace analysis through its public interface.

mod ids;
mod kit;
mod properties;
mod stories;
